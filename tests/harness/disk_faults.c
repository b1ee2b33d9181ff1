// Injects disk errors and delays into the process it is preloaded into.
//
// CORRAL_DISK_FAULTS names a file with one of these lines. The fault applies to the files whose path
// contains PART. The file is read on each call, so a test can change it.
//
//   write ERRNO PART    writes fail with this error number
//   sync ERRNO PART     fsyncs fail with this error number
//   slow MICROS PART    each fsync is delayed by this many microseconds
//   hang 1 PART         writes and fsyncs block for as long as the line is there
//
// If a file with the same name and the suffix `.synced` exists, the path of each fsynced file is
// appended to it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

// Returns the number in the fault file if it names this operation and matches the path of `fd`,
// otherwise 0.
static int number(const char *operation, int fd) {
  const char *script = getenv("CORRAL_DISK_FAULTS");
  if (script == NULL) return 0;
  int saved_errno = errno;

  // Network traffic must not be affected, nor slowed down by reading the fault file.
  struct stat status;
  if (fstat(fd, &status) != 0 || S_ISSOCK(status.st_mode) || S_ISFIFO(status.st_mode)) {
    errno = saved_errno;
    return 0;
  }

  int in = open(script, O_RDONLY | O_CLOEXEC);
  if (in < 0) {
    errno = saved_errno;
    return 0;
  }

  char line[256], call[16], part[200], link[64], path[PATH_MAX];
  int found = 0;
  ssize_t bytes = read(in, line, sizeof(line) - 1);
  close(in);
  errno = saved_errno;
  if (bytes <= 0) return 0;
  line[bytes] = 0;

  if (sscanf(line, "%15s %d %199s", call, &found, part) != 3 || strcmp(call, operation) != 0) return 0;

  snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
  bytes = readlink(link, path, sizeof(path) - 1);
  errno = saved_errno;
  if (bytes <= 0) return 0;
  path[bytes] = 0;
  if (strstr(path, part) == NULL) return 0;
  return found;
}

static int fails(const char *operation, int fd) {
  while (number("hang", fd) != 0) usleep(20000);
  int error = number(operation, fd);
  if (error != 0) errno = error;
  return error != 0;
}

static void delay(int fd) {
  int micros = number("slow", fd);
  if (micros > 0) usleep((useconds_t)micros);
}

#define REAL(name, type) ((type)dlsym(RTLD_NEXT, #name))

// Records a successful fsync.
static void record(int fd) {
  const char *script = getenv("CORRAL_DISK_FAULTS");
  if (script == NULL) return;
  int saved_errno = errno;

  char list[PATH_MAX], link[64], path[PATH_MAX];
  snprintf(list, sizeof(list), "%s.synced", script);
  int out = open(list, O_WRONLY | O_APPEND | O_CLOEXEC);
  if (out >= 0) {
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    ssize_t bytes = readlink(link, path, sizeof(path) - 1);
    if (bytes > 0) {
      path[bytes] = '\n';
      REAL(write, ssize_t (*)(int, const void *, size_t))(out, path, (size_t)bytes + 1);
    }
    close(out);
  }

  errno = saved_errno;
}

ssize_t write(int fd, const void *data, size_t count) {
  if (fails("write", fd)) return -1;
  return REAL(write, ssize_t (*)(int, const void *, size_t))(fd, data, count);
}

ssize_t pwrite(int fd, const void *data, size_t count, off_t at) {
  if (fails("write", fd)) return -1;
  return REAL(pwrite, ssize_t (*)(int, const void *, size_t, off_t))(fd, data, count, at);
}

ssize_t pwrite64(int fd, const void *data, size_t count, off64_t at) {
  if (fails("write", fd)) return -1;
  return REAL(pwrite64, ssize_t (*)(int, const void *, size_t, off64_t))(fd, data, count, at);
}

int fsync(int fd) {
  if (fails("sync", fd)) return -1;
  delay(fd);
  int result = REAL(fsync, int (*)(int))(fd);
  if (result == 0) record(fd);
  return result;
}

int fdatasync(int fd) {
  if (fails("sync", fd)) return -1;
  delay(fd);
  int result = REAL(fdatasync, int (*)(int))(fd);
  if (result == 0) record(fd);
  return result;
}
