import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.protocol.ApiKeys;

/** Sends the same requests to Apache Kafka and to Millstream, and compares the answers field by field. */
public final class Differential {
    /** A transaction that has ended may need it. */
    private static final long PATIENCE_MS = 5_000;

    private Differential() {}

    /**
     * Takes the ports of both servers, and `before` to prepare them for a restart. After that, it takes the table of explained
     * differences, and texts: only cases whose names contain one of them are run, and shown. Without texts, all
     * are run.
     */
    public static void main(String[] arguments) throws IOException, InterruptedException {
        Server kafka = new Server("Kafka", Integer.parseInt(arguments[0]));
        Server millstream = new Server("Millstream", Integer.parseInt(arguments[1]));
        if (arguments[2].equals("before")) {
            Shared.beforeRestart(kafka);
            Shared.beforeRestart(millstream);
            return;
        }
        Explained explained = new Explained(Path.of(arguments[2]));
        List<String> wanted = Arrays.asList(arguments).subList(3, arguments.length);
        List<Case> cases = Stream.of(new RecordCases(), new TopicCases(), new ConfigCases(), new GroupCases(), new ConsumerGroupCases(),
                new TransactionCases())
            .flatMap(list -> list.all.stream()).filter(one -> wanted.isEmpty() || wanted.stream().anyMatch(one.name::contains)).toList();
        List<Runner.Run> runs = runs(cases, Server.common(kafka, millstream));
        CompletableFuture<List<Runner.Result>> expected = CompletableFuture.supplyAsync(() -> results(kafka, runs));
        List<Runner.Result> found = results(millstream, runs);
        Differences differences = new Differences();
        for (int index = 0; index < runs.size(); index++) {
            Runner.Result kafkas = expected.join().get(index), millstreams = found.get(index);
            differences.compare(runs.get(index), kafkas, millstreams);
            if (!wanted.isEmpty()) {
                show(runs.get(index), kafkas, millstreams);
            }
        }
        report(cases.size(), runs.size(), differences, explained, wanted.isEmpty());
    }

    /** Returns each case in the versions of each client, without repetitions. */
    private static List<Runner.Run> runs(List<Case> cases, Map<ApiKeys, Server.Versions> served) {
        List<Runner.Run> runs = new ArrayList<>();
        Set<String> names = new HashSet<>();
        for (Case one : cases) {
            if (!names.add(one.name)) {
                throw new IllegalStateException("two cases are called " + one.name);
            }
            Set<List<Short>> seen = new HashSet<>();
            for (Client client : Client.values()) {
                Runner.Run run = new Runner.Run(one, client.versions(served), runs.size() + 1);
                if (run.version() >= one.oldest && seen.add(one.steps.stream().map(run::version).toList())) {
                    runs.add(run);
                }
            }
        }
        return runs;
    }

    private static List<Runner.Result> results(Server server, List<Runner.Run> runs) {
        List<Runner.Result> results = new ArrayList<>();
        try (Runner runner = new Runner(server, Shared.create(server, runs), PATIENCE_MS)) {
            for (Runner.Run run : runs) {
                results.add(runner.run(run));
            }
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(server.name + " after " + results.size() + " of " + runs.size() + " cases", e);
        }
        return results;
    }

    /** Prints what a case sends, and what is compared. */
    private static void show(Runner.Run run, Runner.Result kafka, Runner.Result millstream) {
        System.out.println(run.of().name);
        for (Case.Step step : run.of().steps.stream().filter(run::has).toList()) {
            String request = step.request().strip().replaceAll("\\s+", " ");
            System.out.println("  " + step.kind() + " " + step.api().name + " v" + run.version(step) + " " + request);
        }
        System.out.println("  Kafka " + kafka + "\n  Millstream " + millstream);
    }

    /** Prints a row for each difference without an explanation, which can be copied to the table. */
    private static void report(int cases, int requests, Differences differences, Explained explained, boolean isComplete) {
        Set<String> failed = new HashSet<>();
        int explainedCount = 0;
        for (Map.Entry<Differences.Difference, Set<Short>> entry : differences.all.entrySet()) {
            if (explained.explains(entry.getKey())) {
                explainedCount++;
                continue;
            }
            if (failed.isEmpty()) {
                System.out.println("| request | field | Kafka | Millstream | versions |");
            }
            failed.add(entry.getKey().request());
            System.out.println(entry.getKey().row(entry.getValue().stream().map(String::valueOf).collect(Collectors.joining(", "))));
        }
        List<List<String>> unused = isComplete ? explained.unused() : List.of();
        unused.forEach(row -> System.out.println("Millstream answers as Kafka does: remove the row | " + String.join(" | ", row) + " |"));
        System.out.println(cases + " cases in " + requests + " variants: " + explainedCount + " differences are explained, "
            + (differences.all.size() - explainedCount) + " are not");
        System.out.println("counts " + (cases - failed.size()) + " " + (failed.size() + unused.size()));
    }
}
