import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.config.internals.BrokerSecurityConfigs;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

/** Maps the principals in the file $CASES with Kafka's classes, into $RESULTS. `names` describes the format. */
public class NamesOracle {
    private static final String PROPERTY = BrokerSecurityConfigs.SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES_CONFIG;
    private static final ConfigDef DEFINITION =
        new ConfigDef().define(BrokerSecurityConfigs.CONFIG_DEF.configKeys().get(PROPERTY));

    public static void main(String[] arguments) throws IOException {
        StringBuilder results = new StringBuilder();
        for (String record : Files.readString(Path.of(System.getenv("CASES"))).split("\u001e")) {
            results.append(outcomes(record.split("\u001f", -1))).append('\u001e');
        }
        // Unlike writeString, getBytes accepts the unpaired surrogates that a substitution can leave.
        Files.write(Path.of(System.getenv("RESULTS")), results.toString().getBytes(StandardCharsets.UTF_8));
    }

    @SuppressWarnings("unchecked")
    private static String outcomes(String[] fields) {
        KerberosShortNamer namer;
        try {
            List<String> rules = (List<String>) DEFINITION.parse(Map.of(PROPERTY, fields[0])).get(PROPERTY);
            namer = KerberosShortNamer.fromUnparsedRules(fields[1], rules);
        } catch (ConfigException | IllegalArgumentException error) {
            return "?" + error;
        }
        return Arrays.stream(fields).skip(2).map(name -> outcome(namer, name)).collect(Collectors.joining("\u001f"));
    }

    private static String outcome(KerberosShortNamer namer, String principal) {
        try {
            return "=" + namer.shortName(KerberosName.parse(principal));
        } catch (IOException | IllegalArgumentException | IndexOutOfBoundsException error) {
            return "!" + error;
        }
    }
}
