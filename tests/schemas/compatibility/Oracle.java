// The verdicts of Java's Avro and of Apicurio's checkers: a line of the file $ANSWERS for each line of $PAIRS.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.rules.compatibility.jsonschema.JsonSchemaDiffLibrary;
import io.apicurio.registry.rules.compatibility.protobuf.ProtobufCompatibilityCheckerLibrary;
import io.apicurio.registry.utils.protobuf.schema.ProtobufFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class Oracle {
    public static void main(String[] arguments) throws Exception {
        var mapper = new ObjectMapper();
        try (var answers = Files.newBufferedWriter(Path.of(System.getenv("ANSWERS")))) {
            for (String line : Files.readAllLines(Path.of(System.getenv("PAIRS")))) {
                Map<String, Object> answer;
                try {
                    answer = answer(mapper.readTree(line));
                } catch (RuntimeException | StackOverflowError error) {
                    answer = Map.of("invalid", error.toString());
                }
                answers.write(mapper.writeValueAsString(answer) + "\n");
            }
        }
    }

    static Map<String, Object> answer(JsonNode pair) {
        String reader = pair.get("reader").asText(), writer = pair.get("writer").asText();
        return switch (pair.get("type").asText()) {
            case "avro" -> avro(reader, writer, pair.path("references"));
            case "protobuf" -> Map.of("codes",
                new ProtobufCompatibilityCheckerLibrary(new ProtobufFile(writer), new ProtobufFile(reader))
                    .findDifferences().stream().map(it -> it.getMessage()).toList());
            default -> Map.of("codes",
                JsonSchemaDiffLibrary.getIncompatibleDifferences(writer, reader)
                    .stream().map(it -> it.getDiffType().name()).toList());
        };
    }

    @SuppressWarnings("deprecation")
    static Map<String, Object> avro(String readerText, String writerText, JsonNode references) {
        var referenced = new ArrayList<Schema>();
        Schema reader = parse(readerText, references, referenced), writer = parse(writerText, references, new ArrayList<>());
        List<String> codes;
        try {
            codes = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult()
                .getIncompatibilities().stream().map(it -> it.getType().name()).toList();
        } catch (RuntimeException error) {
            if (!String.valueOf(error.getMessage()).contains("matches multiple fields")) throw error;
            codes = List.of("AMBIGUOUS_ALIAS");
        }
        return Map.of("codes", codes, "canonical", reader.toString(referenced, false));
    }

    static Schema parse(String text, JsonNode references, List<Schema> referenced) {
        var parser = new Schema.Parser().setValidateDefaults(true);
        references.forEach(it -> referenced.add(parser.parse(it.asText())));
        return parser.parse(text);
    }
}
