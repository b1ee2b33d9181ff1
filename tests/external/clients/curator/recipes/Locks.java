// Tests Curator's locks and semaphores while leaders are killed. Recipes.java runs these tests.

import java.util.Collection;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.locks.InterProcessLock;
import org.apache.curator.framework.recipes.locks.InterProcessMultiLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.zookeeper.data.Stat;

final class Locks {
    static final int CONTENDERS = 4;

    private static void acquire(InterProcessLock lock) throws Exception {
        Stage.require(lock.acquire(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for a lock");
    }

    // The parent is a container, which may be deleted while it is empty.
    private static boolean isEmpty(CuratorFramework checker, String path) throws Exception {
        Stat stat = checker.checkExists().forPath(path);
        return stat == null || stat.getNumChildren() == 0;
    }

    // Only one client at a time holds the lock, as checked both in this process and by the `Fence`
    // counter. No increment is lost.
    static void mutex(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        Fence fence = new Fence(checker, "/mutex-fence");
        Stage.Section section = new Stage.Section(1);
        for (int number = 0; number < CONTENDERS; number++) {
            CuratorFramework client = stage.client();
            InterProcessMutex mutex = new InterProcessMutex(client, "/mutex");
            stage.work(() -> {
                acquire(mutex);
                // The lock is reentrant.
                acquire(mutex);
                section.enter();
                fence.increment(client);
                section.leave();
                stage.progress.incrementAndGet();
                mutex.release();
                mutex.release();
            });
        }

        stage.killLeaders();
        stage.join();
        Stage.require(fence.number(checker) == stage.progress.get(), "an increment was lost or repeated");
        stage.until("the lock was free", () -> isEmpty(checker, "/mutex"));
    }

    // A writer excludes all others, and readers can share the lock.
    static void readWriteLock(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        Fence fence = new Fence(checker, "/write-fence");
        Stage.Section writing = new Stage.Section(1);
        Stage.Section reading = new Stage.Section(CONTENDERS);

        InterProcessLock one = new InterProcessReadWriteLock(checker, "/read-write").readLock();
        InterProcessLock other = new InterProcessReadWriteLock(stage.client(), "/read-write").readLock();
        acquire(one);
        acquire(other);
        one.release();
        other.release();

        AtomicLong written = new AtomicLong();
        for (int number = 0; number < CONTENDERS; number++) {
            CuratorFramework client = stage.client();
            InterProcessReadWriteLock lock = new InterProcessReadWriteLock(client, "/read-write");
            stage.work(() -> {
                acquire(lock.readLock());
                reading.enter();
                Stage.require(writing.now() == 0, "a reader and a writer had the lock");
                long before = fence.number(client);
                stage.progress.incrementAndGet();
                Stage.require(fence.number(client) == before, "a write happened while a reader had the lock");
                reading.leave();
                lock.readLock().release();
            });
        }

        for (int number = 0; number < 2; number++) {
            CuratorFramework client = stage.client();
            InterProcessReadWriteLock lock = new InterProcessReadWriteLock(client, "/read-write");
            stage.work(() -> {
                acquire(lock.writeLock());
                writing.enter();
                Stage.require(reading.now() == 0, "a writer and a reader had the lock");
                fence.increment(client);
                written.incrementAndGet();
                writing.leave();
                // A writer may downgrade to a reader, without another writer in between.
                acquire(lock.readLock());
                lock.writeLock().release();
                Stage.require(writing.now() == 0, "another writer preceded the downgraded lock");
                lock.readLock().release();
            });
        }

        stage.killLeaders();
        stage.join();
        Stage.require(written.get() > 0 && fence.number(checker) == written.get(), "an increment was lost or repeated");
    }

    // The number of holders never exceeds the number of leases.
    static void semaphore(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        Stage.Section section = new Stage.Section(2);

        InterProcessSemaphoreV2 both = new InterProcessSemaphoreV2(checker, "/semaphore", 2);
        Collection<Lease> leases = both.acquire(2);
        Stage.require(both.acquire(0, TimeUnit.SECONDS) == null, "a third lease was granted");
        both.returnAll(leases);

        for (int number = 0; number < CONTENDERS; number++) {
            InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(stage.client(), "/semaphore", 2);
            stage.work(() -> {
                Lease lease = semaphore.acquire(Stage.WAIT_MAX_S, TimeUnit.SECONDS);
                Stage.require(lease != null, "timed out waiting for a lease");
                section.enter();
                stage.progress.incrementAndGet();
                Thread.sleep(5);
                section.leave();
                semaphore.returnLease(lease);
            });
        }

        stage.killLeaders();
        stage.join();
        stage.until("all leases were returned", () -> isEmpty(checker, "/semaphore/leases"));
    }

    // Two locks are acquired as one. The second is a mutex that any thread may release.
    static void multiLock(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        Fence fence = new Fence(checker, "/multi-fence");
        Stage.Section section = new Stage.Section(1);
        for (int number = 0; number < CONTENDERS - 1; number++) {
            CuratorFramework client = stage.client();
            InterProcessMultiLock locks = new InterProcessMultiLock(List.of(
                    new InterProcessMutex(client, "/multi-one"), new InterProcessSemaphoreMutex(client, "/multi-two")));
            stage.work(() -> {
                acquire(locks);
                section.enter();
                fence.increment(client);
                section.leave();
                stage.progress.incrementAndGet();
                locks.release();
            });
        }

        stage.killLeaders();
        stage.join();
        Stage.require(fence.number(checker) == stage.progress.get(), "an increment was lost or repeated");
    }
}
