"""Each input line is [reader, writer, documents]. Prints whether the reader satisfies its metaschema,
how many documents the writer accepts, and those of them that the reader rejects."""

import json
import sys

import jsonschema


def validator_of(schema):
    return jsonschema.validators.validator_for(schema, jsonschema.Draft7Validator)


for line in sys.stdin:
    reader, writer, documents = json.loads(line)
    is_valid = validator_of(reader)(validator_of(reader).META_SCHEMA).is_valid(reader)
    written = list(filter(validator_of(writer)(writer).is_valid, documents))
    strict = validator_of(reader)(reader)
    relaxed = validator_of(reader)(json.loads(json.dumps(reader).replace('"oneOf"', '"anyOf"')))
    lost = [
        {"document": each, "isOverlap": relaxed.is_valid(each)}
        for each in written
        if not strict.is_valid(each)
    ]
    print(json.dumps({"isValid": is_valid, "written": len(written), "lost": lost}))
