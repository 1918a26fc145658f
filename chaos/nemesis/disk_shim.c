/* Simulates a failing, slow or full disk, and the loss of unsynced writes, in one node process. Loaded with LD_PRELOAD.

   HOLDFAST_DISK_ROOT     absolute path of the directory whose files are intercepted
   HOLDFAST_DISK_CONTROL  a file of sizeof(struct control) bytes, mapped by the node and by the harness; changes take
                          effect immediately
   HOLDFAST_DISK_UNDO     the directory for undo logs, one DEVICE-INODE.undo per file

   The power loss model: each write or truncation of a file under the root first saves the data it replaces in the
   file's undo log. A successful sync closes the records of the writes that completed before it began. After the process
   is killed, the harness rolls back the open records, newest first: either all of them, or down to a chosen record,
   which leaves a prefix of the unsynced writes. A failed sync closes no records, nor does any later sync of that file,
   because the kernel marks pages clean when writeback fails. Directory changes (creating, renaming and removing files)
   are treated as immediately durable, as are writes through mmap or copy_file_range (RocksDB, as the node configures
   it, writes with neither).

   disks.py compiles this file, and disk_shim.py duplicates the struct layouts. */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

struct control {
  volatile uint32_t magic;
  volatile uint32_t sync_errno;    /* errno for every sync; 0 disables the fault */
  volatile uint32_t sync_delay_ms; /* delay added to every sync */
  volatile uint32_t sync_lies;     /* syncs report success and do nothing */
  volatile uint32_t write_errno;   /* errno for every write, such as ENOSPC; 0 disables the fault */
  volatile uint32_t write_delay_ms;
  volatile uint64_t syncs, syncs_failed, writes, writes_failed;
};
#define MAGIC 0x44464b53u

/* An undo log: this header, then records, each followed by the `length` bytes previously at `offset`. */
struct undo_header {
  uint64_t closed; /* records before this offset in the undo log belong to synced writes */
  uint64_t failed; /* a sync of the file failed: no further records are closed */
  uint64_t epoch;  /* how many times the undo log was emptied because all its records were closed */
};
struct undo_record {
  uint64_t offset, length, size; /* size: the file size before the write */
};
/* A record precedes its write, so a truncated record means that the write never happened. */

struct tracked {
  int undo; /* descriptor of the undo log; 0: the file is not tracked */
  int append;
  uint64_t device, inode;
};
#define DESCRIPTORS 4096
static struct tracked files[DESCRIPTORS];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct control none, *control = &none;
static char root[PATH_MAX], undo_folder[PATH_MAX - 64];
static size_t root_length;

/* Raw system calls, which bypass this shim's wrappers and those of other shims. */
#define sys_pwrite(fd, data, n, at) syscall(SYS_pwrite64, fd, data, n, at)
#define sys_pread(fd, data, n, at) syscall(SYS_pread64, fd, data, n, at)
#define sys_close(fd) syscall(SYS_close, fd)

__attribute__((constructor)) static void begin(void) {
  const char *folder = getenv("HOLDFAST_DISK_ROOT"), *file = getenv("HOLDFAST_DISK_CONTROL");
  const char *undo = getenv("HOLDFAST_DISK_UNDO");
  if (!folder || !file || !undo) return;
  int fd = syscall(SYS_openat, AT_FDCWD, file, O_RDWR | O_CLOEXEC);
  if (fd < 0) return;
  void *mapped = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  sys_close(fd);
  if (mapped == MAP_FAILED) return;
  snprintf(root, sizeof root, "%s/", folder);
  root_length = strlen(root);
  snprintf(undo_folder, sizeof undo_folder, "%s", undo);
  control = mapped;
  control->magic = MAGIC;
}

static void pause_ms(uint32_t ms) {
  struct timespec left = {ms / 1000, (ms % 1000) * 1000000L};
  while (ms && nanosleep(&left, &left) && errno == EINTR) {
  }
}

/* Reads the delay again every 100 ms, so that healing ends a stalled call. */
static void delay_call(const volatile uint32_t *delay_ms) {
  for (uint32_t waited = 0, delay; (delay = *delay_ms) > waited; waited += 100) {
    pause_ms(delay - waited < 100 ? delay - waited : 100);
  }
}

static struct tracked *tracked(int fd) {
  return fd >= 0 && fd < DESCRIPTORS && files[fd].undo ? &files[fd] : NULL;
}

static void forget(int fd) {
  struct tracked *file = tracked(fd);
  if (!file) return;
  sys_close(file->undo);
  file->undo = 0;
}

static void undo_name(char *name, size_t size, const struct stat *about) {
  snprintf(name, size, "%s/%llu-%llu.undo", undo_folder, (unsigned long long)about->st_dev,
           (unsigned long long)about->st_ino);
}

static int in_root(int folder, const char *path, char *full) {
  if (!root_length || !path) return 0;
  if (path[0] == '/') {
    snprintf(full, PATH_MAX, "%s", path);
  } else {
    char link[64], base[PATH_MAX];
    ssize_t n;
    if (folder == AT_FDCWD) snprintf(link, sizeof link, "/proc/self/cwd");
    else snprintf(link, sizeof link, "/proc/self/fd/%d", folder);
    n = readlink(link, base, sizeof base - 1);
    if (n < 0) return 0;
    base[n] = 0;
    if (snprintf(full, PATH_MAX, "%s/%s", base, path) >= PATH_MAX) return 0;
  }
  return strncmp(full, root, root_length) == 0;
}

static void record(struct tracked *file, int fd, uint64_t offset, uint64_t length) {
  struct stat about;
  if (fstat(fd, &about) != 0 || !S_ISREG(about.st_mode)) return;
  uint64_t size = about.st_size, replaced = offset < size ? size - offset : 0;
  if (replaced > length) replaced = length;
  struct undo_record *entry = malloc(sizeof *entry + replaced);
  if (!entry) abort(); /* a write that cannot be rolled back would invalidate the model */
  *entry = (struct undo_record){offset, replaced, size};
  if (replaced) {
    /* A write-only descriptor cannot be read, so reopen the file through /proc. */
    char name[64];
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    int reader = syscall(SYS_openat, AT_FDCWD, name, O_RDONLY | O_CLOEXEC);
    if (reader < 0 || sys_pread(reader, entry + 1, replaced, offset) != (ssize_t)replaced) abort();
    sys_close(reader);
  }
  ssize_t bytes = sizeof *entry + replaced;
  if (sys_pwrite(file->undo, entry, bytes, lseek(file->undo, 0, SEEK_END)) != bytes) abort();
  free(entry);
}

/* Called with the lock held, after an open of a path in the root. `fresh`: the file did not exist before. */
static void track(int fd, int flags, int fresh) {
  struct stat about;
  char name[PATH_MAX];
  if (fd >= DESCRIPTORS || (flags & O_ACCMODE) == O_RDONLY || fstat(fd, &about) != 0 || !S_ISREG(about.st_mode)) return;
  undo_name(name, sizeof name, &about);
  int undo = syscall(SYS_openat, AT_FDCWD, name, O_RDWR | O_CREAT | O_CLOEXEC | (fresh ? O_TRUNC : 0), 0600);
  if (undo < 0) return;
  struct undo_header head = {sizeof head, 0, 0};
  if (lseek(undo, 0, SEEK_END) < (off_t)sizeof head) sys_pwrite(undo, &head, sizeof head, 0);
  /* Undo logs use a separate descriptor range, so that the node cannot close one by accident. */
  int high = fcntl(undo, F_DUPFD_CLOEXEC, DESCRIPTORS);
  if (high >= 0) {
    sys_close(undo);
    undo = high;
  }
  files[fd] = (struct tracked){undo, (flags & O_APPEND) != 0, about.st_dev, about.st_ino};
}

static int opened(int folder, const char *path, int flags, mode_t mode) {
  char full[PATH_MAX];
  if (!in_root(folder, path, full)) return syscall(SYS_openat, folder, path, flags, mode);
  pthread_mutex_lock(&lock);
  struct stat before;
  int there = syscall(SYS_newfstatat, AT_FDCWD, full, &before, 0) == 0;
  int truncates = there && (flags & O_TRUNC) && before.st_size && (flags & O_ACCMODE) != O_RDONLY;
  int fd = syscall(SYS_openat, folder, path, truncates ? flags & ~O_TRUNC : flags, mode);
  int failed = errno;
  if (fd >= 0) {
    forget(fd);
    track(fd, flags, !there);
    if (truncates) {
      struct tracked *file = tracked(fd);
      if (file) record(file, fd, 0, before.st_size);
      syscall(SYS_ftruncate, fd, 0);
    }
  }
  pthread_mutex_unlock(&lock);
  errno = failed;
  return fd;
}

#define MODE_OF(flags) \
  mode_t mode = 0; \
  if ((flags) & (O_CREAT | O_TMPFILE)) { \
    va_list rest; \
    va_start(rest, flags); \
    mode = va_arg(rest, mode_t); \
    va_end(rest); \
  }

int open(const char *path, int flags, ...) { MODE_OF(flags) return opened(AT_FDCWD, path, flags, mode); }
int open64(const char *path, int flags, ...) { MODE_OF(flags) return opened(AT_FDCWD, path, flags | O_LARGEFILE, mode); }
int openat(int folder, const char *path, int flags, ...) { MODE_OF(flags) return opened(folder, path, flags, mode); }
int openat64(int folder, const char *path, int flags, ...) { MODE_OF(flags) return opened(folder, path, flags, mode); }
int creat(const char *path, mode_t mode) { return opened(AT_FDCWD, path, O_CREAT | O_WRONLY | O_TRUNC, mode); }

int close(int fd) {
  if (tracked(fd)) {
    pthread_mutex_lock(&lock);
    forget(fd);
    pthread_mutex_unlock(&lock);
  }
  return sys_close(fd);
}

/* A removed file needs no undo log, and the next file may reuse its inode. */
static void removed(const char *path) {
  char full[PATH_MAX], name[PATH_MAX];
  struct stat about;
  if (in_root(AT_FDCWD, path, full) && syscall(SYS_newfstatat, AT_FDCWD, full, &about, AT_SYMLINK_NOFOLLOW) == 0 &&
      S_ISREG(about.st_mode) && about.st_nlink == 1) {
    undo_name(name, sizeof name, &about);
    syscall(SYS_unlinkat, AT_FDCWD, name, 0);
  }
}

int unlink(const char *path) {
  removed(path);
  return syscall(SYS_unlinkat, AT_FDCWD, path, 0);
}

int rename(const char *from, const char *to) {
  removed(to);
  return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

/* Returns whether the write may proceed; if so, the lock is held. */
static int write_begins(int fd, uint64_t offset, int positioned, uint64_t length) {
  struct tracked *file = tracked(fd);
  delay_call(&control->write_delay_ms);
  __atomic_add_fetch(&control->writes, 1, __ATOMIC_RELAXED);
  uint32_t failure = control->write_errno;
  if (failure) {
    __atomic_add_fetch(&control->writes_failed, 1, __ATOMIC_RELAXED);
    errno = failure;
    return 0;
  }
  pthread_mutex_lock(&lock);
  struct stat about;
  if (!positioned) offset = lseek(fd, 0, SEEK_CUR);
  if (file->append && fstat(fd, &about) == 0) offset = about.st_size;
  record(file, fd, offset, length);
  return 1;
}

static ssize_t write_ends(ssize_t written) {
  int failed = errno;
  pthread_mutex_unlock(&lock);
  errno = failed;
  return written;
}

ssize_t write(int fd, const void *data, size_t n) {
  if (!tracked(fd)) return syscall(SYS_write, fd, data, n);
  return write_begins(fd, 0, 0, n) ? write_ends(syscall(SYS_write, fd, data, n)) : -1;
}

ssize_t pwrite(int fd, const void *data, size_t n, off_t at) {
  if (!tracked(fd)) return sys_pwrite(fd, data, n, at);
  return write_begins(fd, at, 1, n) ? write_ends(sys_pwrite(fd, data, n, at)) : -1;
}
ssize_t pwrite64(int fd, const void *data, size_t n, off64_t at) { return pwrite(fd, data, n, at); }

static size_t total(const struct iovec *parts, int count) {
  size_t sum = 0;
  for (int i = 0; i < count; i++) sum += parts[i].iov_len;
  return sum;
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
  if (!tracked(fd)) return syscall(SYS_writev, fd, parts, count);
  return write_begins(fd, 0, 0, total(parts, count)) ? write_ends(syscall(SYS_writev, fd, parts, count)) : -1;
}

int ftruncate(int fd, off_t size) {
  struct tracked *file = tracked(fd);
  if (file) {
    pthread_mutex_lock(&lock);
    record(file, fd, size, UINT64_MAX);
    int result = syscall(SYS_ftruncate, fd, size);
    return (int)write_ends(result);
  }
  return syscall(SYS_ftruncate, fd, size);
}
int ftruncate64(int fd, off64_t size) { return ftruncate(fd, size); }

/* Returns whether an untracked descriptor (a directory or a read-only file) is under the root. */
static int stands_in_root(int fd) {
  char link[64], path[PATH_MAX];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t n = root_length ? readlink(link, path, sizeof path - 2) : -1;
  if (n < 0) return 0;
  path[n] = '/';
  path[n + 1] = 0;
  return strncmp(path, root, root_length) == 0;
}

static int synced(int fd, long call) {
  if (!tracked(fd) && !stands_in_root(fd)) return syscall(call, fd);
  struct stat about;
  struct undo_header head, then;
  char name[PATH_MAX];
  int undo = -1; /* a separate descriptor, because the file may be closed concurrently */
  off_t end = 0;
  pthread_mutex_lock(&lock);
  if (fstat(fd, &about) == 0 && S_ISREG(about.st_mode)) {
    undo_name(name, sizeof name, &about);
    undo = syscall(SYS_openat, AT_FDCWD, name, O_RDWR | O_CLOEXEC);
  }
  if (undo >= 0) {
    end = lseek(undo, 0, SEEK_END);
    if (sys_pread(undo, &head, sizeof head, 0) != sizeof head) abort();
  }
  pthread_mutex_unlock(&lock);
  __atomic_add_fetch(&control->syncs, 1, __ATOMIC_RELAXED);
  delay_call(&control->sync_delay_ms);
  int result = 0, failed = control->sync_errno;
  if (!failed && !control->sync_lies) {
    result = syscall(call, fd);
    failed = result ? errno : 0;
  }
  if (undo >= 0) {
    pthread_mutex_lock(&lock);
    if (sys_pread(undo, &then, sizeof then, 0) != sizeof then) abort();
    if (failed) then.failed = 1;
    else if (!then.failed && !control->sync_lies && then.epoch == head.epoch) {
      if ((uint64_t)end > then.closed) then.closed = end;
      if (then.closed == (uint64_t)lseek(undo, 0, SEEK_END)) {
        then.closed = sizeof then;
        then.epoch++;
        syscall(SYS_ftruncate, undo, sizeof then);
      }
    }
    sys_pwrite(undo, &then, sizeof then, 0);
    pthread_mutex_unlock(&lock);
    sys_close(undo);
  }
  if (failed) {
    __atomic_add_fetch(&control->syncs_failed, 1, __ATOMIC_RELAXED);
    errno = failed;
    return -1;
  }
  return result;
}

int fsync(int fd) { return synced(fd, SYS_fsync); }
int fdatasync(int fd) { return synced(fd, SYS_fdatasync); }
int sync_file_range(int fd, off64_t offset, off64_t length, unsigned flags) {
  /* Makes nothing durable (no metadata, no disk cache), so it closes no undo records. */
  return syscall(SYS_sync_file_range, fd, offset, length, flags);
}
