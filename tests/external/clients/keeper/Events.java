import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/**
 * Watches the subtree /a, and sets one-shot watches on /a/b and on the children of the root.
 *
 * tests/suite/third_party/clients/keeper_writes.rs starts it with a connect string. For each input
 * line, it sets the one-shot watches again, and prints the events since the previous line.
 */
public class Events {
    private static final List<String> events = Collections.synchronizedList(new ArrayList<>());

    public static void main(String[] servers) throws Exception {
        var client = new ZooKeeper(servers[0], 60_000, event -> {});
        client.addWatch("/a", recorder("subtree"), AddWatchMode.PERSISTENT_RECURSIVE);
        Watcher exists = recorder("exists"), children = recorder("children");

        var input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            // The callback runs after the watchers of all earlier events.
            var synced = new CountDownLatch(1);
            client.sync("/", (code, path, context) -> synced.countDown(), null);
            synced.await();

            client.exists("/a/b", exists);
            client.getChildren("/", children);

            // The watchers of one event run in no defined order.
            Collections.sort(events);
            var line = events.toString();
            // Clear before printing, because the test makes its next write once it reads the line.
            events.clear();
            System.out.println(line);
        }
        System.exit(0);
    }

    private static Watcher recorder(String name) {
        return event -> events.add(name + " " + event.getType() + " " + event.getPath());
    }
}
