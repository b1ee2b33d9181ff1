import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.PathChildrenCache;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/**
 * Watches a tree with the Java client or with Curator, and prints what it learns.
 *
 * The client audit starts it. The first argument selects the kind of watch or cache. The remaining
 * arguments and the output are described in tests/checkers/client_audit/mod.rs.
 */
public final class Audit {
    private static final AtomicLong CALLS = new AtomicLong();

    private final String servers;
    private final int timeoutMs;
    private final String credentials;
    private final String root;
    private final List<String> directories = new ArrayList<>();
    private final List<String> leaves = new ArrayList<>();
    private ZooKeeper client;

    private Audit(String[] arguments) {
        servers = arguments[1];
        timeoutMs = Integer.parseInt(arguments[2]);
        credentials = arguments[3];
        root = arguments[4];
        for (int directory = 0; directory < Integer.parseInt(arguments[5]); directory++) {
            directories.add(root + "/" + directory);
            for (int leaf = 0; leaf < Integer.parseInt(arguments[6]); leaf++) {
                leaves.add(root + "/" + directory + "/" + leaf);
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        Audit audit = new Audit(arguments);
        switch (arguments[0]) {
            case "listener" -> audit.watchPersistently();
            case "one-shot" -> audit.watchOnce();
            default -> audit.cache(arguments[0]);
        }
        Thread.currentThread().join();
    }

    private void connect() throws Exception {
        client = new ZooKeeper(servers, timeoutMs, event -> {
            switch (event.getState()) {
                case Expired, AuthFailed -> System.out.println("failed " + event.getState());
                case SyncConnected -> sleep(700);
                default -> { }
            }
        });
        if (!credentials.isEmpty()) {
            client.addAuthInfo("digest", credentials.getBytes());
        }
    }

    /** Never reads, so only the replies to its SetWatches requests advance its last zxid. */
    private void watchPersistently() throws Exception {
        connect();
        client.addWatch(root, event -> {
            if (event.getType() != Watcher.Event.EventType.None) {
                System.out.println("event " + event.getPath() + " " + event.getType().getIntValue() + " " + event.getZxid());
                beSlowSometimes();
            } else if (event.getState() == Watcher.Event.KeeperState.Disconnected) {
                System.out.println("disconnected");
            }
        }, AddWatchMode.PERSISTENT_RECURSIVE);
        System.out.println("ready");
    }

    /** Rereads a znode only after its event, or after a read failed with ConnectionLoss. */
    private void watchOnce() throws Exception {
        connect();
        leaves.forEach(this::readLeaf);
        directories.forEach(this::readDirectory);
        System.out.println("ready");
    }

    private final Watcher oneShot = this::fired;

    private void fired(WatchedEvent event) {
        if (event.getType() == Watcher.Event.EventType.None) {
            return;
        }
        notified();
        if (event.getType() == Watcher.Event.EventType.NodeChildrenChanged) {
            readDirectory(event.getPath());
        } else {
            readLeaf(event.getPath());
        }
    }

    private void readLeaf(String leaf) {
        client.exists(leaf, oneShot, (code, path, context, stat) -> {
            if (code == Code.CONNECTIONLOSS.intValue()) {
                readLeaf(leaf);
            } else if (code == Code.OK.intValue() || code == Code.NONODE.intValue()) {
                System.out.println("leaf " + leaf + " " + (stat == null ? 0 : stat.getMzxid()));
            } else {
                System.out.println("failed " + Code.get(code));
            }
        }, null);
    }

    private void readDirectory(String directory) {
        client.getChildren(directory, oneShot, (code, path, context, children) -> {
            if (code == Code.CONNECTIONLOSS.intValue()) {
                readDirectory(directory);
            } else if (code == Code.OK.intValue()) {
                System.out.println("folder " + directory + " " + String.join(" ", children));
            } else {
                System.out.println("failed " + Code.get(code));
            }
        }, null);
    }

    /** Polls the cache and prints its content, because its listeners do not see every change. */
    @SuppressWarnings("deprecation")
    private void cache(String kind) throws Exception {
        CuratorFrameworkFactory.Builder builder = CuratorFrameworkFactory.builder()
                .connectString(servers).sessionTimeoutMs(timeoutMs).connectionTimeoutMs(timeoutMs)
                .ensembleTracker(false).retryPolicy(new RetryForever(100));
        if (!credentials.isEmpty()) {
            builder.authorization("digest", credentials.getBytes());
        }

        CuratorFramework curator = builder.build();
        curator.getConnectionStateListenable().addListener((unused, state) -> {
            if (state == ConnectionState.LOST) {
                System.out.println("failed " + state);
            } else if (state.isConnected()) {
                sleep(700);
            }
        });
        curator.start();

        Function<String, ChildData> lookUp;
        if (kind.equals("curator-cache")) {
            CuratorCache cache = CuratorCache.build(curator, root);
            cache.listenable().addListener((type, before, after) -> notified());
            cache.start();
            lookUp = path -> cache.get(path).orElse(null);
        } else if (kind.equals("tree-cache")) {
            TreeCache cache = new TreeCache(curator, root);
            cache.getListenable().addListener((unused, event) -> notifiedOf(event.getData()));
            cache.start();
            lookUp = cache::getCurrentData;
        } else {
            Map<String, PathChildrenCache> caches = new HashMap<>();
            for (String directory : directories) {
                PathChildrenCache cache = new PathChildrenCache(curator, directory, true);
                cache.getListenable().addListener((unused, event) -> notifiedOf(event.getData()));
                cache.start();
                caches.put(directory, cache);
            }
            lookUp = path -> caches.get(ZKPaths.getPathAndNode(path).getPath()).getCurrentData(path);
        }

        System.out.println("ready");
        for (Map<String, Long> printed = new HashMap<>(); ; sleep(100)) {
            for (String leaf : leaves) {
                ChildData data = lookUp.apply(leaf);
                Long mzxid = data == null ? 0 : data.getStat().getMzxid();
                if (!mzxid.equals(printed.put(leaf, mzxid))) {
                    System.out.println("leaf " + leaf + " " + mzxid);
                }
            }
        }
    }

    private static void notifiedOf(ChildData data) {
        if (data != null) {
            notified();
        }
    }

    private static void notified() {
        System.out.println("notified");
        beSlowSometimes();
    }

    private static void beSlowSometimes() {
        if (CALLS.incrementAndGet() % 500 == 0) {
            sleep(100);
        }
    }

    private static void sleep(long millis) {
        try {
            Thread.sleep(millis);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
