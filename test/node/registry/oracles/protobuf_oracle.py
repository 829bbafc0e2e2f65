"""Runs protoc and Google's Protobuf runtime. Each input line is a JSON command, and gets one line of JSON.

["compile", NAME, FOLDERS, FILES]  compiles FILES, and prints every descriptor in base64 by path
["same", NAME, FILE, DESCRIPTOR]   prints a diff from protoc's descriptor, with all options decoded
["read", READER, WRITER, FILE]     writes random records, and prints them and what the reader loses
"""

import base64
import difflib
import json
import random
import sys
import tempfile

import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, message, message_factory
from grpc_tools import protoc

pools, descriptors = {}, {}


def encode(value):
    return base64.b64encode(value.SerializePartialToString()).decode()


def compile_files(name, folders, files):
    includes = [f"-I{each}" for each in [*folders, f"{grpc_tools.__path__[0]}/_proto"]]
    with tempfile.NamedTemporaryFile() as out:
        flags = ["--include_imports", "--retain_options", f"-o{out.name}"]
        if protoc.main(["protoc", *includes, *flags, *files, "google/protobuf/descriptor.proto"]) != 0:
            sys.exit("protoc failed")
        compiled = descriptor_pb2.FileDescriptorSet.FromString(out.read()).file
    pools[name] = descriptor_pool.DescriptorPool()
    for file in compiled:
        pools[name].Add(file)
    descriptors[name] = {file.name: encode(file) for file in compiled}
    return descriptors[name]


def class_of(name, type_name):
    return message_factory.GetMessageClass(pools[name].FindMessageTypeByName(type_name))


def describe(name, descriptor):
    file = class_of(name, "google.protobuf.FileDescriptorProto").FromString(base64.b64decode(descriptor))
    file.ClearField("name")
    # protoc gives an rpc that ends with {} an empty options message.
    for method in (each for service in file.service for each in service.method):
        method.options.SetInParent()
    return file


def same(name, path, descriptor):
    files = [describe(name, each) for each in (descriptors[name][path], descriptor)]
    if len({each.SerializeToString(deterministic=True) for each in files}) == 1:
        return ""
    lines = [str(each).splitlines() for each in files]
    return "\n".join(difflib.unified_diff(*lines, n=4)) or "the encodings differ"


def scalar_of(field):
    if field.enum_type:
        return field.enum_type.values[-1].number
    return {field.TYPE_STRING: "é", field.TYPE_BYTES: b"a", field.TYPE_BOOL: True}.get(field.type, 1)


def fill(record, depth):
    record.SetInParent()
    for field in record.DESCRIPTOR.fields:
        if not field.is_required and (random.random() < 0.3 or depth > 1):
            continue
        value = getattr(record, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, element = field.message_type.fields
            if element.message_type:
                fill(value[scalar_of(key)], depth + 1)
            else:
                value[scalar_of(key)] = scalar_of(element)
        elif field.message_type:
            fill(value.add() if field.is_repeated else value, depth + 1)
        elif field.is_repeated:
            value.extend([scalar_of(field)] * 2)
        else:
            setattr(record, field.name, scalar_of(field))


def read(reader, writer, path):
    type_name = pools[writer].FindFileByName(path).package + ".M"
    records, lost = [], []
    for _ in range(4):
        written = class_of(writer, type_name)()
        fill(written, 0)
        records.append(encode(written))
        try:
            decoded = class_of(reader, type_name).FromString(written.SerializeToString())
            again = type(written).FromString(decoded.SerializeToString())
            lost += names_of(written) - names_of(again)
        except message.Error as error:
            lost.append(str(error))
    return {"records": records, "lost": lost}


def names_of(record):
    return {field.name for field, _ in record.ListFields()}


random.seed(1)
for line in sys.stdin:
    command, *arguments = json.loads(line)
    print(json.dumps({"compile": compile_files, "same": same, "read": read}[command](*arguments)))
