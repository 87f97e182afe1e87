import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import org.apache.kafka.common.protocol.ApiKeys;

/** Sends the same requests to Apache Kafka and to Millstream, by users with different access control entries. */
public final class Compare {
    /** A known difference: Kafka's answer contains the first text, and Millstream's the second, for this reason. */
    record Wanted(ApiKeys api, String kafka, String millstream, String reason) {
        boolean explains(ApiKeys called, String expected, String found) {
            return called == api && expected.contains(kafka) && found.contains(millstream);
        }
    }

    private static final List<Wanted> WANTED = List.of(
        new Wanted(ApiKeys.METADATA, "UNKNOWN_TOPIC_OR_PARTITION, new-", "NONE, new-", "a missing topic is created before the answer"),
        new Wanted(ApiKeys.ADD_RAFT_VOTER, "DUPLICATE_VOTER", "INVALID_VOTER_KEY", "the voter's directory is checked first"),
        new Wanted(ApiKeys.DESCRIBE_USER_SCRAM_CREDENTIALS, "results[{, CLUSTER_AUTHORIZATION_FAILED", "results[]",
            "the error is that of the request, and needs no result without a user"));

    private Compare() {}

    /** Takes the ports of both servers. */
    public static void main(String[] ports) throws IOException {
        Server kafka = new Server("Kafka", Integer.parseInt(ports[0]));
        Server millstream = new Server("Millstream", Integer.parseInt(ports[1]));
        Map<ApiKeys, Server.Versions> served = Server.common(kafka, millstream);
        List<Calls.Call> calls = Calls.all();
        Set<ApiKeys> called = calls.stream().map(Calls.Call::api).collect(Collectors.toSet());
        int failed = 0;
        for (ApiKeys api : served.keySet()) {
            if (!called.contains(api)) {
                failed++;
                System.out.println("both servers have " + api.name + ", and no case calls it: add it to Calls.java");
            }
        }
        List<Cases.Case> cases = Cases.of(calls, served);
        CompletableFuture<List<String>> expected = CompletableFuture.supplyAsync(() -> answers(kafka, cases));
        List<String> found = answers(millstream, cases);
        failed += compare(cases, expected.join(), found);
        System.out.println("counts " + (cases.size() - failed) + " " + failed);
    }

    private static int compare(List<Cases.Case> cases, List<String> expected, List<String> found) {
        int failed = 0;
        Set<Wanted> seen = new HashSet<>();
        for (int index = 0; index < cases.size(); index++) {
            Cases.Case one = cases.get(index);
            String kafka = expected.get(index), millstream = found.get(index);
            if (kafka.equals(millstream)) {
                continue;
            }
            List<Wanted> reasons = WANTED.stream().filter(wanted -> wanted.explains(one.api(), kafka, millstream)).toList();
            seen.addAll(reasons);
            if (reasons.isEmpty()) {
                failed++;
                System.out.println(one + " gets " + millstream + ", and from Kafka " + kafka);
            }
        }
        for (Wanted wanted : WANTED) {
            if (!seen.contains(wanted)) {
                failed++;
                System.out.println("Millstream answers " + wanted.api().name + " as Kafka does: remove the difference \"" + wanted.reason() + '"');
            }
        }
        return failed;
    }

    /** Returns the server's answer to each case. */
    private static List<String> answers(Server server, List<Cases.Case> cases) {
        List<String> answers = new ArrayList<>();
        try {
            Setup.prepare(server, cases);
            for (int first = 0; first < cases.size(); first = answers.size()) {
                String user = cases.get(first).user();
                try (Server.Connection connection = server.new Connection(user)) {
                    for (Cases.Case one : cases.subList(first, cases.size())) {
                        if (!one.user().equals(user)) {
                            break;
                        }
                        answers.add(Answer.of(server, connection.call(one.api(), one.version(), one.request())));
                    }
                }
            }
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(server.name + " at case " + answers.size() + ": " + cases.get(answers.size()), e);
        }
        return answers;
    }
}
