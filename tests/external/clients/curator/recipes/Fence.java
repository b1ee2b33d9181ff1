// A counter that detects concurrent increments, to test mutual exclusion.
//
// Each increment is conditional on the version that it read. If the write fails, another client
// wrote in between, so the caller did not hold the lock exclusively.

import java.nio.charset.StandardCharsets;
import java.util.UUID;
import org.apache.curator.framework.CuratorFramework;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.data.Stat;

final class Fence {
    private final String path;

    Fence(CuratorFramework client, String path) throws Exception {
        this.path = path;
        client.create().forPath(path, "0 nobody".getBytes(StandardCharsets.UTF_8));
    }

    void increment(CuratorFramework client) throws Exception {
        // This client's member may lag behind the previous writer's.
        client.sync().forPath(path);
        Stat stat = new Stat();
        long number = number(client.getData().storingStatIn(stat).forPath(path));

        String mine = (number + 1) + " " + UUID.randomUUID();
        try {
            client.setData().withVersion(stat.getVersion()).forPath(path, mine.getBytes(StandardCharsets.UTF_8));
        } catch (KeeperException.BadVersionException refused) {
            // The write may have succeeded, and been retried because its reply was lost.
            client.sync().forPath(path);
            String found = new String(client.getData().forPath(path), StandardCharsets.UTF_8);
            Stage.require(found.equals(mine), "concurrent increment: found " + found + " instead of " + mine);
        }
    }

    long number(CuratorFramework client) throws Exception {
        client.sync().forPath(path);
        return number(client.getData().forPath(path));
    }

    private static long number(byte[] data) {
        return Long.parseLong(new String(data, StandardCharsets.UTF_8).split(" ")[0]);
    }
}
