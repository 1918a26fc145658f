/* Skews the wall clock of one node process. Loaded with LD_PRELOAD.

   HOLDFAST_CLOCK_CONTROL  a file of sizeof(struct control) bytes, mapped by the node and by the harness; changes take
                           effect immediately

   Only the wall clock is affected (CLOCK_REALTIME and its variants, gettimeofday, time). CLOCK_MONOTONIC and
   CLOCK_BOOTTIME are unchanged, as when a machine's clock is set or its time service fails. Wall-clock deadlines of
   libc's waits and of futexes are translated, so that they expire when the skewed clock reaches them.

   clocks.py compiles this file and duplicates the struct layout. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

struct control {
  volatile uint64_t magic;
  volatile int64_t offset_ns; /* offset from the real wall clock */
  volatile int64_t drift_ppm; /* drift in parts per million, starting at `since_ns` */
  volatile int64_t since_ns;  /* a CLOCK_MONOTONIC time */
};
#define MAGIC 0x4b4c4346u
#define SECOND 1000000000LL

static struct control none, *control = &none;

static long (*real_syscall)(long, ...);
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_cond)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
static int (*real_clockwait)(pthread_cond_t *, pthread_mutex_t *, clockid_t, const struct timespec *);
static int (*real_sem)(sem_t *, const struct timespec *);
static int (*real_mutex)(pthread_mutex_t *, const struct timespec *);

static void find(void) {
  if (real_syscall) return;
  real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  real_cond = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2"); /* the older symbol uses a different ABI */
  if (!real_cond) real_cond = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
  real_clockwait = dlsym(RTLD_NEXT, "pthread_cond_clockwait");
  real_sem = dlsym(RTLD_NEXT, "sem_timedwait");
  real_mutex = dlsym(RTLD_NEXT, "pthread_mutex_timedlock");
  real_syscall = dlsym(RTLD_NEXT, "syscall");
}

__attribute__((constructor)) static void begin(void) {
  find();
  const char *file = getenv("HOLDFAST_CLOCK_CONTROL");
  int fd = file ? open(file, O_RDWR | O_CLOEXEC) : -1;
  if (fd < 0) return;
  void *mapped = mmap(NULL, sizeof(struct control), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  close(fd);
  if (mapped == MAP_FAILED) return;
  control = mapped;
  control->magic = MAGIC;
}

static int64_t ahead_ns(void) {
  int64_t ahead = control->offset_ns, drift = control->drift_ppm;
  if (drift) {
    struct timespec now;
    real_clock_gettime(CLOCK_MONOTONIC, &now);
    ahead += (now.tv_sec * SECOND + now.tv_nsec - control->since_ns) / 1000000 * drift;
  }
  return ahead;
}

static struct timespec moved(struct timespec at, int64_t by_ns) {
  int64_t ns = at.tv_sec * SECOND + at.tv_nsec + by_ns;
  if (ns < 0) ns = 0;
  return (struct timespec){ns / SECOND, ns % SECOND};
}

static int wall(clockid_t id) {
  return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

int clock_gettime(clockid_t id, struct timespec *now) {
  find();
  int result = real_clock_gettime(id, now);
  if (result == 0 && wall(id)) *now = moved(*now, ahead_ns());
  return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
  (void)zone;
  struct timespec precise;
  int result = clock_gettime(CLOCK_REALTIME, &precise);
  if (result == 0) *now = (struct timeval){precise.tv_sec, precise.tv_nsec / 1000};
  return result;
}

time_t time(time_t *into) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (into) *into = now.tv_sec;
  return now.tv_sec;
}

/* Return the real time at which the skewed clock reaches `at`. A monotonic deadline counts from boot, so it is never
   after 2001 and is returned unchanged. */
static struct timespec right(const struct timespec *at) {
  return at->tv_sec > SECOND ? moved(*at, -ahead_ns()) : *at;
}

int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict at) {
  find();
  struct timespec then = right(at);
  return real_cond(condition, mutex, &then);
}

int pthread_cond_clockwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex, clockid_t id,
                           const struct timespec *restrict at) {
  find();
  struct timespec then = wall(id) ? right(at) : *at;
  return real_clockwait(condition, mutex, id, &then);
}

int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict at) {
  find();
  struct timespec then = right(at);
  return real_sem(semaphore, &then);
}

int pthread_mutex_timedlock(pthread_mutex_t *restrict mutex, const struct timespec *restrict at) {
  find();
  struct timespec then = right(at);
  return real_mutex(mutex, &then);
}

/* gRPC calls futex through syscall(), with wall-clock deadlines. */
long syscall(long number, ...) {
  long a[6];
  va_list rest;
  va_start(rest, number);
  for (int i = 0; i < 6; i++) a[i] = va_arg(rest, long);
  va_end(rest);
  find();
  if (number == SYS_futex && (a[1] & FUTEX_CLOCK_REALTIME) && (a[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && a[3]) {
    struct timespec then = right((const struct timespec *)a[3]);
    return real_syscall(number, a[0], a[1], a[2], &then, a[4], a[5]);
  }
  return real_syscall(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
