// Reads a reader schema and a writer schema from alternating lines, and prints Apache Avro's verdicts.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class AvroOracle {
  public static void main(String[] args) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      Schema reader = new Schema.Parser().parse(line);
      Schema writer = new Schema.Parser().parse(input.readLine());
      System.out.println(SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType());
    }
  }
}
