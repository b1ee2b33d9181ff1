// The fixture of one recipe test. It creates clients, runs worker threads and collects their
// failures, and asks the Rust test to kill and restart the leader.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;

final class Stage implements AutoCloseable {
    static final int WAIT_MAX_S = 60;
    static final int ROUNDS = 3;
    // Steps to complete before each fault, and again after it.
    static final int STEPS = 5;
    static final int SESSION_TIMEOUT_MS = 40_000;

    interface Work {
        void run() throws Exception;
    }

    // The number of completed steps, as each test defines them. Faults occur while it increases.
    final AtomicLong progress = new AtomicLong();
    // Permits that pace work which would otherwise finish before the last fault.
    final Semaphore permits = new Semaphore(0);
    private volatile boolean over;

    private final String members;
    private final PrintStream requests;
    private final BufferedReader replies;
    private final List<CuratorFramework> clients = new CopyOnWriteArrayList<>();
    private final List<Throwable> failures = new CopyOnWriteArrayList<>();
    private final List<Thread> threads = new ArrayList<>();

    Stage(String members, PrintStream requests, BufferedReader replies) {
        this.members = members;
        this.requests = requests;
        this.replies = replies;
    }

    // Returns a client that retries forever and must never lose its session.
    CuratorFramework client() throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(members)
                .sessionTimeoutMs(SESSION_TIMEOUT_MS)
                .connectionTimeoutMs(15_000)
                .retryPolicy(new RetryForever(50))
                .build();
        client.getConnectionStateListenable().addListener((source, state) -> {
            if (state == ConnectionState.LOST) {
                failures.add(new AssertionError("a session expired"));
            }
        });

        clients.add(client);
        client.start();
        if (!client.blockUntilConnected(WAIT_MAX_S, TimeUnit.SECONDS)) {
            throw new AssertionError("cannot connect");
        }
        return client;
    }

    // Repeats a task on a new thread until join() is called.
    void work(Work work) {
        once(() -> {
            while (!over) {
                work.run();
            }
        });
    }

    // Runs a task once on a new thread.
    Thread once(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (Throwable failure) {
                failures.add(failure);
            }
        });

        thread.setDaemon(true);
        threads.add(thread);
        thread.start();
        return thread;
    }

    // Kills the leader several times while the workers run, and checks that they make progress.
    void killLeaders() throws Exception {
        for (int round = 0; round < ROUNDS; round++) {
            advance("before the leader was killed");
            kill();
            advance("after the leader was killed");
            heal();
        }
    }

    void kill() throws Exception {
        ask("kill the leader");
    }

    void heal() throws Exception {
        ask("heal");
    }

    private void advance(String when) throws Exception {
        long goal = progress.get() + STEPS;
        permits.release(STEPS);
        until("the work continued " + when, () -> progress.get() >= goal);
    }

    // Stops repeating tasks, and waits for all threads.
    void join() throws Exception {
        over = true;
        for (Thread thread : threads) {
            thread.join(TimeUnit.SECONDS.toMillis(WAIT_MAX_S));
            if (thread.isAlive()) {
                AssertionError failure = new AssertionError("a thread does not end");
                failure.setStackTrace(thread.getStackTrace());
                throw failure;
            }
        }

        threads.clear();
        check();
        over = false;
    }

    void until(String what, Callable<Boolean> probe) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_MAX_S);
        while (!probe.call()) {
            check();
            if (System.nanoTime() > end) {
                throw new AssertionError("timed out waiting until " + what);
            }
            Thread.sleep(10);
        }
        check();
    }

    void check() throws Exception {
        if (!failures.isEmpty()) {
            throw new AssertionError("a recipe failed", failures.get(0));
        }
    }

    private void ask(String request) throws IOException {
        requests.println(request);
        requests.flush();
        if (replies.readLine() == null) {
            throw new IOException("the test has closed the standard input");
        }
    }

    @Override
    public void close() {
        clients.forEach(CuratorFramework::close);
    }

    static void require(boolean condition, String message) {
        if (!condition) {
            throw new AssertionError(message);
        }
    }

    // Checks that no more than `max` threads are in a section at the same time.
    static final class Section {
        private final AtomicInteger inside = new AtomicInteger();
        final AtomicInteger most = new AtomicInteger();
        private final int max;

        Section(int max) {
            this.max = max;
        }

        void enter() {
            int now = inside.incrementAndGet();
            most.accumulateAndGet(now, Math::max);
            require(now <= max, now + " threads in a section for " + max);
        }

        void leave() {
            inside.decrementAndGet();
        }

        int now() {
            return inside.get();
        }
    }
}
