import java.util.List;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.api.CuratorWatcher;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.PathChildrenCache;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.watch.PersistentWatcher;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.Watcher.Event.EventType;

/**
 * Runs five kinds of Curator watcher below a root znode, each in its own session. For each input
 * line, it prints the kinds that have seen a change since the previous line.
 *
 * tests/suite/third_party/clients/explained.rs starts it with the connect string, the root, and the
 * session timeout in milliseconds.
 */
public class Watchers {
    private static final Set<String> heard = new ConcurrentSkipListSet<>();

    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        for (String kind : List.of("cache", "children", "once", "persistent", "tree")) {
            var client = CuratorFrameworkFactory.builder().connectString(arguments[0]).ensembleTracker(false)
                .sessionTimeoutMs(Integer.parseInt(arguments[2])).retryPolicy(new RetryForever(200)).build();
            client.start();
            client.blockUntilConnected();

            String path = arguments[1] + "/" + kind;
            if (kind.equals("cache")) {
                var cache = CuratorCache.build(client, path);
                cache.listenable().addListener((type, before, after) -> hear(kind, before != null));
                cache.start();
            } else if (kind.equals("children")) {
                var cache = new PathChildrenCache(client, path, true);
                cache.getListenable().addListener((same, event) -> hear(kind, event.getData() != null));
                cache.start(PathChildrenCache.StartMode.BUILD_INITIAL_CACHE);
            } else if (kind.equals("once")) {
                watchOnce(client, path + "/z");
            } else if (kind.equals("persistent")) {
                var watcher = new PersistentWatcher(client, path, true);
                watcher.getListenable().addListener(event -> hear(kind, event.getType() != EventType.None));
                watcher.start();
            } else {
                var cache = new TreeCache(client, path);
                cache.getListenable().addListener((same, event) -> hear(kind, event.getOldData() != null));
                cache.start();
            }
        }

        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            var kinds = List.copyOf(heard);
            heard.removeAll(kinds);
            System.out.println(String.join(" ", kinds));
        }
        System.exit(0);
    }

    private static void watchOnce(CuratorFramework client, String path) throws Exception {
        client.getData().usingWatcher((CuratorWatcher) event -> {
            if (event.getType() != EventType.None) {
                watchOnce(client, path);
                hear("once", true);
            }
        }).forPath(path);
    }

    private static void hear(String kind, boolean isChange) {
        if (isChange) {
            heard.add(kind);
        }
    }
}
