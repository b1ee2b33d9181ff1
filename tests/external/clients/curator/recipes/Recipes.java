// Tests Curator's recipes while leaders are killed.
//
//     java Recipes HOST:PORT,HOST:PORT,HOST:PORT
//
// tests/suite/third_party/clients/recipes.rs starts it. The program reads the name of a recipe from
// standard input, and checks that recipe's guarantees. To inject a fault, it prints a request such
// as `kill the leader`, and continues when it reads a line. When a recipe passes, the program
// prints `good` and reads the next name. If a recipe fails, the program exits with 1.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Map;

public final class Recipes {
    interface Recipe {
        void run(Stage stage) throws Exception;
    }

    static final Map<String, Recipe> RECIPES = Map.ofEntries(
            Map.entry("leader-latch", Leaders::latch),
            Map.entry("leader-selector", Leaders::selector),
            Map.entry("mutex", Locks::mutex),
            Map.entry("read-write-lock", Locks::readWriteLock),
            Map.entry("semaphore", Locks::semaphore),
            Map.entry("multi-lock", Locks::multiLock),
            Map.entry("barrier", Barriers::barrier),
            Map.entry("double-barrier", Barriers::doubleBarrier),
            Map.entry("shared-count", Counters::sharedCount),
            Map.entry("atomic-long", Counters::atomicLong),
            Map.entry("transactions", Counters::transactions),
            Map.entry("queue", Queues::queue),
            Map.entry("simple-queue", Queues::simpleQueue),
            Map.entry("priority-queue", Queues::priorityQueue),
            Map.entry("delay-queue", Queues::delayQueue),
            Map.entry("id-queue", Queues::idQueue),
            Map.entry("children-and-node-cache", Nodes::caches),
            Map.entry("persistent-node", Nodes::persistentNode),
            Map.entry("persistent-ttl-node", Nodes::persistentTtlNode),
            Map.entry("group-member", Nodes::groupMember));

    public static void main(String[] arguments) {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        // Reserve standard output for requests, and send log output to standard error.
        PrintStream requests = System.out;
        System.setOut(System.err);

        int status = 0;
        try {
            for (String name = input.readLine(); name != null; name = input.readLine()) {
                Stage.require(RECIPES.containsKey(name), "unknown recipe `" + name + "`");
                try (Stage stage = new Stage(arguments[0], requests, input)) {
                    RECIPES.get(name).run(stage);
                    stage.check();
                }
                requests.println("good");
                requests.flush();
            }
        } catch (Throwable failure) {
            failure.printStackTrace();
            status = 1;
        }

        // A recipe's leftover threads must not keep the process alive.
        Runtime.getRuntime().halt(status);
    }
}
