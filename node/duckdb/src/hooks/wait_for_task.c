// Wraps a function of DuckDB's released library, so that the reader of a result sleeps until it has work.
//
// While other threads have all tasks of a query, a fetch calls Executor::ExecuteTask in a loop. It takes the processor
// from the threads for which it waits. The C API has no way to wait once a stream is open.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdint.h>

#define EXECUTE_TASK "_ZN6duckdb8Executor11ExecuteTaskEv"
#define WAIT_FOR_TASK "_ZN6duckdb8Executor11WaitForTaskEv"

// Values of duckdb::QueryResultState.
enum { NOT_READY = 1, NO_TASKS_AVAILABLE = 3 };

static uint8_t (*execute_task)(void *executor);
// Returns when a task ends or waits for the reader, and after 20 ms at the latest.
static void (*wait_for_task)(void *executor);

static _Thread_local uint64_t calls;

// How often this thread has entered the wrapper. Lets a test see that the library's calls arrive.
uint64_t raftduck_execute_task_calls(void) {
    return calls;
}

__attribute__((constructor)) static void find_functions(void) {
    execute_task = dlsym(RTLD_NEXT, EXECUTE_TASK);
    wait_for_task = dlsym(RTLD_NEXT, WAIT_FOR_TASK);
}

uint8_t execute_task_or_wait(void *executor) __asm__(EXECUTE_TASK);

uint8_t execute_task_or_wait(void *executor) {
    calls++;
    uint8_t state = execute_task(executor);
    if (state != NO_TASKS_AVAILABLE) {
        return state;
    }
    wait_for_task(executor);
    // Keeps the caller from waiting a second time.
    return NOT_READY;
}
