// Tests Curator's persistent nodes, group membership and caches while leaders are killed.
// Recipes.java runs these tests.

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.NodeCache;
import org.apache.curator.framework.recipes.cache.PathChildrenCache;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.data.Stat;

@SuppressWarnings("deprecation") // These caches are still in use.
final class Nodes {
    private static byte[] text(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    // The caches converge to the tree.
    static void caches(Stage stage) throws Exception {
        CuratorFramework writer = stage.client();
        writer.create().forPath("/cached");
        List<PathChildrenCache> children = new ArrayList<>();
        List<NodeCache> nodes = new ArrayList<>();
        for (int number = 0; number < 3; number++) {
            CuratorFramework client = stage.client();
            client.sync().forPath("/cached");
            PathChildrenCache cache = new PathChildrenCache(client, "/cached", true);
            cache.start(PathChildrenCache.StartMode.BUILD_INITIAL_CACHE);
            children.add(cache);
            NodeCache node = new NodeCache(client, "/cached/0");
            node.start(true);
            nodes.add(node);
        }

        stage.work(() -> {
            String path = "/cached/" + ThreadLocalRandom.current().nextInt(8);
            try {
                switch (ThreadLocalRandom.current().nextInt(4)) {
                    case 0 -> writer.delete().forPath(path);
                    case 1 -> writer.create().forPath(path, text("made"));
                    default -> writer.setData().forPath(path, text("set " + stage.progress));
                }
                stage.progress.incrementAndGet();
            } catch (KeeperException.NoNodeException | KeeperException.NodeExistsException refused) {
                // The operations are random, so the znode may be missing or already exist.
            }
        });

        stage.killLeaders();
        stage.join();
        if (writer.checkExists().forPath("/cached/0") == null) {
            writer.create().forPath("/cached/0", text("last"));
        }

        Map<String, String> tree = new TreeMap<>();
        for (String name : writer.getChildren().forPath("/cached")) {
            Stat stat = new Stat();
            byte[] data = writer.getData().storingStatIn(stat).forPath("/cached/" + name);
            tree.put("/cached/" + name, stat.getMzxid() + " " + Arrays.toString(data));
        }

        for (PathChildrenCache cache : children) {
            stage.until("the cached children equalled the tree", () -> {
                Map<String, String> held = new TreeMap<>();
                cache.getCurrentData().forEach(child -> held.put(child.getPath(), zxidAndData(child)));
                return held.equals(tree);
            });
            cache.close();
        }
        for (NodeCache node : nodes) {
            stage.until("the cached znode equalled the tree", () ->
                    node.getCurrentData() != null && zxidAndData(node.getCurrentData()).equals(tree.get("/cached/0")));
            node.close();
        }
    }

    private static String zxidAndData(ChildData data) {
        return data.getStat().getMzxid() + " " + Arrays.toString(data.getData());
    }

    // The znode is recreated after a deletion, survives leader failures, and is deleted by close().
    static void persistentNode(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        List<PersistentNode> nodes = new ArrayList<>();
        for (CreateMode mode : List.of(CreateMode.EPHEMERAL, CreateMode.PERSISTENT)) {
            String path = "/kept-" + mode.name().toLowerCase();
            PersistentNode node = new PersistentNode(stage.client(), mode, false, path, text("mine"));
            node.start();
            Stage.require(node.waitForInitialCreate(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for the znode");
            nodes.add(node);
        }

        for (int round = 0; round < Stage.ROUNDS; round++) {
            for (PersistentNode node : nodes) {
                stage.until("the znode existed", () -> exists(checker, node));
                long made = checker.checkExists().forPath(node.getActualPath()).getCzxid();
                checker.delete().forPath(node.getActualPath());
                stage.until("the znode was created again", () -> {
                    Stat stat = checker.checkExists().forPath(node.getActualPath());
                    return stat != null && stat.getCzxid() > made && exists(checker, node);
                });
            }

            stage.kill();
            for (PersistentNode node : nodes) {
                stage.until("the znode existed after a leader failure", () -> exists(checker, node));
            }
            stage.heal();
        }

        for (PersistentNode node : nodes) {
            String path = node.getActualPath();
            node.setData(text("yours"));
            stage.until("the znode had its new data", () -> {
                checker.sync().forPath(path);
                return Arrays.equals(checker.getData().forPath(path), text("yours"));
            });
            node.close();
            stage.until("the znode was deleted", () -> checker.checkExists().forPath(path) == null);
        }
    }

    private static boolean exists(CuratorFramework checker, PersistentNode node) throws Exception {
        checker.sync().forPath("/");
        try {
            return Arrays.equals(checker.getData().forPath(node.getActualPath()), node.getData());
        } catch (KeeperException.NoNodeException gone) {
            return false;
        }
    }

    // The znode exists as long as its owner refreshes it, and expires afterwards.
    static void persistentTtlNode(Stage stage) throws Exception {
        long ttlMs = 2_000;
        CuratorFramework checker = stage.client();
        PersistentTtlNode node = new PersistentTtlNode(stage.client(), "/outlives", ttlMs, text("mine"));
        node.start();
        Stage.require(node.waitForInitialCreate(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for the znode");
        long made = checker.checkExists().forPath("/outlives").getCzxid();

        for (int round = 0; round < Stage.ROUNDS; round++) {
            stage.kill();
            Thread.sleep(ttlMs);
            stage.heal();
        }

        checker.sync().forPath("/outlives");
        Stat stat = checker.checkExists().forPath("/outlives");
        Stage.require(stat != null && stat.getCzxid() == made, "the znode was not refreshed");
        node.close();
        stage.until("the znode was deleted", () -> checker.checkExists().forPath("/outlives") == null);
    }

    // All group members see the whole group during leader failures, and notice when one leaves.
    static void groupMember(Stage stage) throws Exception {
        Map<String, GroupMember> group = new TreeMap<>();
        for (int number = 0; number < 5; number++) {
            GroupMember member = new GroupMember(stage.client(), "/group", "member-" + number, text("of " + number));
            member.start();
            group.put("member-" + number, member);
        }

        for (int round = 0; round < Stage.ROUNDS; round++) {
            stage.until("all members knew the group", () -> knows(group));
            stage.kill();
            group.remove("member-" + round).close();
            stage.until("all members noticed that one had left", () -> knows(group));
            stage.heal();

            byte[] newData = text("after failure " + round);
            group.get("member-4").setThisData(newData);
            stage.until("all members knew the new data", () -> group.values().stream()
                    .allMatch(member -> Arrays.equals(member.getCurrentMembers().get("member-4"), newData)));
        }
        group.values().forEach(GroupMember::close);
    }

    private static boolean knows(Map<String, GroupMember> group) {
        return group.values().stream().allMatch(member -> member.getCurrentMembers().keySet().equals(group.keySet()));
    }
}
