import static org.apache.kafka.common.protocol.ApiKeys.*;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.protocol.ApiKeys;

/** Requests that describe and change the configuration of topics and brokers. */
final class ConfigCases extends CaseList {
    private static final int TOPIC = 2, BROKER = 4, GROUP = 32;
    private static final int SET = 0, DELETE = 1, APPEND = 2, SUBTRACT = 3;

    ConfigCases() {
        describe();
        change();
        incremental();
    }

    private static String resource(int type, String name, String more) {
        return "{resources: [{resourceType: " + type + ", resourceName: '" + name + "', " + more + "}]}";
    }

    private void describe() {
        String allKeys = "configurationKeys: null", some = "configurationKeys: ['retention.ms', 'cleanup.policy', 'no.such.key']";
        String changed = "{name: 'retention.ms', value: '1000'}, {name: 'cleanup.policy', value: 'compact'}";
        add(DESCRIBE_CONFIGS, "all of a topic").topic(changed).asks(resource(TOPIC, "own", allKeys));
        add(DESCRIBE_CONFIGS, "some of a topic, with synonyms").topic(changed)
            .asks(resource(TOPIC, "own", some).replace("{resources", "{includeSynonyms: true, resources"));
        add(DESCRIBE_CONFIGS, "no keys of a topic").asks(resource(TOPIC, "log", "configurationKeys: []"));
        add(DESCRIBE_CONFIGS, "an unknown topic").asks(resource(TOPIC, "absent", allKeys));
        add(DESCRIBE_CONFIGS, "an invalid name of a topic").asks(resource(TOPIC, "a b", allKeys));
        add(DESCRIBE_CONFIGS, "some of a broker").asks(resource(BROKER, "1",
            "configurationKeys: ['num.partitions', 'log.retention.ms', 'log.cleanup.policy', 'min.insync.replicas', 'node.id']"));
        add(DESCRIBE_CONFIGS, "what is set for all brokers").asks(resource(BROKER, "", allKeys));
        add(DESCRIBE_CONFIGS, "an unknown broker").asks(resource(BROKER, "9", allKeys));
        add(DESCRIBE_CONFIGS, "a broker that is not a number").asks(resource(BROKER, "one", allKeys));
        add(DESCRIBE_CONFIGS, "a group").asks(resource(GROUP, "any", allKeys));
        add(DESCRIBE_CONFIGS, "an unknown type").asks(resource(99, "log", allKeys));
        add(DESCRIBE_CONFIGS, "a topic and an unknown one").asks("""
            {resources: [{resourceType: 2, resourceName: 'log', configurationKeys: ['retention.ms']},
            {resourceType: 2, resourceName: 'absent', configurationKeys: ['retention.ms']}]}
            """);
    }

    /** The whole configuration is replaced. */
    private void change() {
        Map<String, String> configs = new TreeMap<>(Map.of(
            "a valid value", "{name: 'retention.ms', value: '5000'}",
            "nothing", "",
            "an unknown key", "{name: 'no.such.key', value: '1'}",
            "a value that is not a number", "{name: 'retention.ms', value: 'long'}",
            "a value that is too small", "{name: 'retention.ms', value: '-2'}",
            "a key without a value", "{name: 'retention.ms', value: null}",
            "an empty value", "{name: 'retention.ms', value: ''}",
            "a key twice", "{name: 'retention.ms', value: '1'}, {name: 'retention.ms', value: '2'}"));
        configs.forEach((name, config) -> add(ALTER_CONFIGS, name).topic().asks(resource(TOPIC, "own", "configs: [" + config + "]")));
        String valid = "configs: [{name: 'retention.ms', value: '5000'}]";
        add(ALTER_CONFIGS, "an unknown topic").asks(resource(TOPIC, "absent", valid));
        add(ALTER_CONFIGS, "an unknown type").asks(resource(99, "log", valid));
        add(ALTER_CONFIGS, "an unknown broker").asks(resource(BROKER, "9", "configs: []"));
        add(ALTER_CONFIGS, "an invalid value, only to validate it").topic()
            .asks(resource(TOPIC, "own", "configs: [{name: 'retention.ms', value: 'long'}]").replace("{resources", "{validateOnly: true, resources"));
    }

    private void incremental() {
        changed("a valid value", SET, "retention.ms", "'5000'");
        changed("an unknown key", SET, "no.such.key", "'1'");
        changed("a value that is not a number", SET, "retention.ms", "'long'");
        changed("a value that is too small", SET, "retention.ms", "'-2'");
        changed("a key without a value", SET, "retention.ms", "null");
        changed("an unknown cleanup.policy", SET, "cleanup.policy", "'forget'");
        changed("a key back to its default", DELETE, "retention.ms", "null");
        changed("an unknown key back to its default", DELETE, "no.such.key", "null");
        changed("one more item of a list", APPEND, "cleanup.policy", "'compact'");
        changed("one more item of what is no list", APPEND, "retention.ms", "'1'");
        changed("one item less of a list", SUBTRACT, "cleanup.policy", "'delete'");
        changed("an unknown operation", 9, "retention.ms", "'1'");
        String valid = "configs: [{name: 'retention.ms', configOperation: 0, value: '1'}]";
        add(INCREMENTAL_ALTER_CONFIGS, "a key twice").topic().asks(resource(TOPIC, "own",
            "configs: [{name: 'retention.ms', configOperation: 0, value: '1'}, {name: 'retention.ms', configOperation: 1, value: null}]"));
        add(INCREMENTAL_ALTER_CONFIGS, "no keys").topic().asks(resource(TOPIC, "own", "configs: []"));
        add(INCREMENTAL_ALTER_CONFIGS, "an unknown topic").asks(resource(TOPIC, "absent", valid));
        add(INCREMENTAL_ALTER_CONFIGS, "an invalid name of a topic").asks(resource(TOPIC, "a b", valid));
        add(INCREMENTAL_ALTER_CONFIGS, "an unknown type").asks(resource(99, "log", valid));
        add(INCREMENTAL_ALTER_CONFIGS, "an unknown broker").asks(resource(BROKER, "9", "configs: []"));
        add(INCREMENTAL_ALTER_CONFIGS, "a topic twice").topic().asks("{resources: [RESOURCE, RESOURCE]}".replace("RESOURCE",
            "{resourceType: 2, resourceName: 'own', " + valid + "}"));
        add(INCREMENTAL_ALTER_CONFIGS, "what a broker reads when it starts")
            .asks(resource(BROKER, "1", "configs: [{name: 'node.id', configOperation: 0, value: '2'}]"));
    }

    private void changed(String name, int operation, String key, String value) {
        add(INCREMENTAL_ALTER_CONFIGS, name).topic().asks(resource(TOPIC, "own",
            "configs: [{name: '" + key + "', configOperation: " + operation + ", value: " + value + "}]"));
    }
}
