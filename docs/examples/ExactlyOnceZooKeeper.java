import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.utils.ZookeeperFactory;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.AsyncCallback.VoidCallback;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.WatcherType;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.client.ZKClientConfig;

/**
 * A client that wraps each persistent watcher in an {@link ExactlyOnceWatcher}. Curator removes the zxids
 * from its events, so repeats must be dropped below it:
 *
 * <pre>{@code
 * CuratorFrameworkFactory.builder().zookeeperFactory(ExactlyOnceZooKeeper.FACTORY)
 * }</pre>
 */
public final class ExactlyOnceZooKeeper extends ZooKeeperAdmin {
    /** A lambda would not do, because Curator bypasses it if the builder has a {@code zkClientConfig}. */
    public static final ZookeeperFactory FACTORY = new ZookeeperFactory() {
        @Override
        public ZooKeeper newZooKeeper(String servers, int timeoutMs, Watcher watcher, boolean canBeReadOnly)
                throws IOException {
            return newZooKeeper(servers, timeoutMs, watcher, canBeReadOnly, null);
        }

        @Override
        public ZooKeeper newZooKeeper(
                String servers, int timeoutMs, Watcher watcher, boolean canBeReadOnly, ZKClientConfig config)
                throws IOException {
            return new ExactlyOnceZooKeeper(servers, timeoutMs, watcher, canBeReadOnly, config);
        }
    };

    /** Curator adds its watcher again after each reconnect, which must not add a second wrapper. */
    private final Map<Map.Entry<String, Watcher>, Watcher> wrappers = new ConcurrentHashMap<>();

    private ExactlyOnceZooKeeper(
            String servers, int timeoutMs, Watcher watcher, boolean canBeReadOnly, ZKClientConfig config)
            throws IOException {
        super(servers, timeoutMs, watcher, canBeReadOnly, config);
    }

    @Override
    public void addWatch(String path, Watcher watcher, AddWatchMode mode)
            throws KeeperException, InterruptedException {
        super.addWatch(path, wrap(path, watcher), mode);
    }

    @Override
    public void addWatch(String path, Watcher watcher, AddWatchMode mode, VoidCallback done, Object context) {
        super.addWatch(path, wrap(path, watcher), mode, done, context);
    }

    @Override
    public void removeWatches(String path, Watcher watcher, WatcherType type, boolean local)
            throws KeeperException, InterruptedException {
        super.removeWatches(path, registered(path, watcher), type, local);
        wrappers.remove(Map.entry(path, watcher));
    }

    @Override
    public void removeWatches(
            String path, Watcher watcher, WatcherType type, boolean local, VoidCallback done, Object context) {
        super.removeWatches(path, registered(path, watcher), type, local, (code, samePath, sameContext) -> {
            if (code == KeeperException.Code.OK.intValue()) {
                wrappers.remove(Map.entry(path, watcher));
            }
            done.processResult(code, samePath, sameContext);
        }, context);
    }

    private Watcher wrap(String path, Watcher watcher) {
        return wrappers.computeIfAbsent(Map.entry(path, watcher), key -> new ExactlyOnceWatcher(watcher));
    }

    private Watcher registered(String path, Watcher watcher) {
        return wrappers.getOrDefault(Map.entry(path, watcher), watcher);
    }
}
