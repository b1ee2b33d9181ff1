import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;

/**
 * Runs clients that watch one znode each, and counts their events. The argument is `java` for plain
 * clients, or `curator`.
 *
 * tests/suite/third_party/clients/lost_events.rs describes the commands. Each has one line of output.
 */
public class Losing {
    private static final Map<String, Callable<ZooKeeper>> handles = new HashMap<>();
    private static final Map<String, CuratorFramework> curators = new ConcurrentHashMap<>();
    private static final Map<String, Integer> events = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws Exception {
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            String name = words[1];
            switch (words[0]) {
                case "open" -> open(arguments[0], name, words[2], Integer.parseInt(words[3]));
                case "once", "always" -> watch(name, words[2], words[0].equals("always"));
                case "sync" -> sync(name);
                default -> { }
            }
            System.out.println(events.getOrDefault(name, 0));
        }
        System.exit(0);
    }

    private static void open(String library, String name, String hosts, int timeout) throws Exception {
        var config = new ZKClientConfig();
        // With this property, the library forgets its watches at a disconnect, as kazoo always does.
        config.setProperty(ZKClientConfig.DISABLE_AUTO_WATCH_RESET, String.valueOf(name.endsWith("dropped")));
        byte[] login = (name + ":secret").getBytes();

        if (library.equals("curator")) {
            var client = CuratorFrameworkFactory.builder().connectString(hosts).zkClientConfig(config)
                .ensembleTracker(false).authorization("digest", login).sessionTimeoutMs(timeout)
                .retryPolicy(new RetryForever(200)).build();
            client.start();
            curators.put(name, client);
            handles.put(name, client.getZookeeperClient()::getZooKeeper);
        } else {
            var client = new ZooKeeper(hosts, timeout, event -> { }, config);
            client.addAuthInfo("digest", login);
            handles.put(name, () -> client);
        }
        sync(name);
    }

    private static void sync(String name) throws Exception {
        for (int code = -1; code != 0; ) {
            var result = new CompletableFuture<Integer>();
            handles.get(name).call().sync("/", (error, path, context) -> result.complete(error), null);
            code = result.get();
        }
    }

    private static void watch(String name, String path, boolean isRepeated) {
        Watcher watcher = event -> {
            if (event.getType() != Watcher.Event.EventType.None) {
                if (isRepeated) {
                    watch(name, path, true);
                }
                events.merge(name, 1, Integer::sum);
            }
        };

        try {
            var curator = curators.get(name);
            if (curator != null) {
                curator.getData().usingWatcher(watcher).forPath(path);
            } else {
                handles.get(name).call().getData(path, watcher, null);
            }
        } catch (KeeperException.NoAuthException | KeeperException.NoNodeException ignored) {
            // The application overlooks that it has no watch.
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }
}
