// Each input line is a pair [reader, writer]. Each of the two lists its references and then its own text.
// Prints what Apache Avro makes of the pair, as one line of JSON.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;
import org.apache.avro.util.RandomData;

public class AvroOracle {
  static final ObjectMapper mapper = new ObjectMapper();

  public static void main(String[] args) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    var output = new PrintStream(System.out, false, StandardCharsets.UTF_8);
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      JsonNode pair = mapper.readTree(line);
      ObjectNode result = mapper.createObjectNode();
      Schema reader = parse(pair.get(0), result);
      Schema writer = parse(pair.get(1), mapper.createObjectNode());
      if (reader != null && writer != null) compare(reader, writer, result);
      output.println(result);
    }
    output.flush();
  }

  static Schema parse(JsonNode texts, ObjectNode result) {
    try {
      var parser = new Schema.Parser();
      Schema schema = null;
      for (JsonNode text : texts) schema = parser.parse(text.textValue());
      result.put("text", schema.toString());
      return schema;
    } catch (RuntimeException | StackOverflowError error) {
      result.put("error", error.toString());
      return null;
    }
  }

  static void compare(Schema reader, Schema writer, ObjectNode result) {
    result.put("isEqual", reader.equals(writer) && notes(reader).equals(notes(writer)));
    try {
      var type = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
      result.put("verdict", type.toString());
    } catch (AvroRuntimeException error) {
      result.put("verdict", error.toString());
    }
    var records = result.putArray("records");
    try {
      for (Object datum : new RandomData(writer, 3, 1L)) {
        var bytes = new ByteArrayOutputStream();
        new GenericDatumWriter<>(writer).write(datum, EncoderFactory.get().directBinaryEncoder(bytes, null));
        if (bytes.size() > 10_000) continue;
        records.add(bytes.toByteArray());
        read(reader, writer, bytes.toByteArray(), result);
      }
    } catch (IOException | RuntimeException | StackOverflowError error) {
      // A record that always contains itself has no values.
    }
  }

  static void read(Schema reader, Schema writer, byte[] bytes, ObjectNode result) {
    try {
      var decoder = DecoderFactory.get().binaryDecoder(bytes, null);
      new GenericDatumReader<>(writer, reader, new GenericData().setFastReaderEnabled(false)).read(null, decoder);
    } catch (IOException | RuntimeException error) {
      var trace = new StringWriter();
      error.printStackTrace(new PrintWriter(trace));
      result.put("readError", error.toString());
      result.put("isInDefault", trace.toString().contains("ResolvingGrammarGenerator.encode("));
    }
  }

  /** What `Schema.equals` ignores, but a registry must keep. */
  static List<Object> notes(Schema root) {
    var notes = new ArrayList<Object>();
    var seen = new HashSet<String>();
    for (var queue = new ArrayDeque<>(List.of(root)); !queue.isEmpty(); ) {
      Schema schema = queue.remove();
      var type = schema.getType();
      if (type == Schema.Type.UNION) queue.addAll(schema.getTypes());
      if (type == Schema.Type.ARRAY) queue.add(schema.getElementType());
      if (type == Schema.Type.MAP) queue.add(schema.getValueType());
      boolean isNamed = type == Schema.Type.RECORD || type == Schema.Type.ENUM || type == Schema.Type.FIXED;
      if (!isNamed || !seen.add(schema.getFullName())) continue;
      notes.add(Arrays.asList(schema.getDoc(), schema.getAliases(), type == Schema.Type.ENUM ? schema.getEnumDefault() : null));
      for (var field : type == Schema.Type.RECORD ? schema.getFields() : List.<Schema.Field>of()) {
        notes.add(Arrays.asList(field.doc(), field.aliases()));
        queue.add(field.schema());
      }
    }
    return notes;
  }
}
