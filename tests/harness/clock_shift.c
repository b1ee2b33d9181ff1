// Shifts the clocks of the process it is preloaded into.
//
// CORRAL_CLOCK_SHIFT names a file with two 8-byte integers in native byte order: the nanoseconds to
// add to the wall clock, and to the monotonic clock. A test may change them while the process runs.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define BILLION 1000000000LL

// glibc has two versions of pthread_cond_timedwait. This one matches the current size of
// pthread_cond_t.
#if defined(__x86_64__)
#define COND_TIMEDWAIT_VERSION "GLIBC_2.3.2"
#else
#define COND_TIMEDWAIT_VERSION "GLIBC_2.17"
#endif

static volatile const int64_t *shift;

__attribute__((constructor)) static void open_shift(void) {
  const char *path = getenv("CORRAL_CLOCK_SHIFT");
  if (path == NULL) return;
  int fd = open(path, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return;

  void *mapping = mmap(NULL, 2 * sizeof(int64_t), PROT_READ, MAP_SHARED, fd, 0);
  close(fd);
  if (mapping != MAP_FAILED) shift = mapping;
}

static int64_t wall_shift(void) { return shift == NULL ? 0 : shift[0]; }

static int64_t monotonic_shift(void) { return shift == NULL ? 0 : shift[1]; }

static void add(struct timespec *time, int64_t nanos) {
  int64_t sum = (int64_t)time->tv_nsec + nanos % BILLION;
  time->tv_sec += nanos / BILLION + (sum >= BILLION) - (sum < 0);
  time->tv_nsec = sum + (sum < 0 ? BILLION : sum >= BILLION ? -BILLION : 0);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  static int (*real)(clockid_t, struct timespec *);
  if (real == NULL) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");

  int result = real(clock, time);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) add(time, wall_shift());
  if (result == 0 && clock == CLOCK_MONOTONIC) add(time, monotonic_shift());
  return result;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  (void)zone;
  struct timespec now;
  int result = clock_gettime(CLOCK_REALTIME, &now);
  if (result == 0 && time != NULL) {
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
  }
  return result;
}

time_t time(time_t *result) {
  struct timespec now;
  if (clock_gettime(CLOCK_REALTIME, &now) != 0) return (time_t)-1;
  if (result != NULL) *result = now.tv_sec;
  return now.tv_sec;
}

// The deadline is in shifted time, but the kernel uses the real time. Without this correction, a
// process with a slow clock would not wait at all, and one with a fast clock would wait for days.
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict lock,
                           const struct timespec *restrict until) {
  static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
  if (real == NULL)
    real = (int (*)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *))dlvsym(
        RTLD_NEXT, "pthread_cond_timedwait", COND_TIMEDWAIT_VERSION);

  struct timespec real_until = *until;
  add(&real_until, -wall_shift());
  return real(condition, lock, &real_until);
}

// Rust's standard library passes its monotonic deadlines to the kernel through this call. They
// need the same correction.
long syscall(long number, ...) {
  static long (*real)(long, ...);
  if (real == NULL) real = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");

  long argument[6];
  va_list list;
  va_start(list, number);
  for (int index = 0; index < 6; index++) argument[index] = va_arg(list, long);
  va_end(list);

  struct timespec until;
  if (number == SYS_futex && (int)argument[1] == FUTEX_WAIT_BITSET_PRIVATE && argument[3] != 0) {
    until = *(const struct timespec *)argument[3];
    add(&until, -monotonic_shift());
    if (until.tv_sec < 0) until.tv_sec = 0;
    argument[3] = (long)&until;
  }

  return real(number, argument[0], argument[1], argument[2], argument[3], argument[4], argument[5]);
}
