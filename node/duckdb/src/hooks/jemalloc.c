// Overrides a weak symbol of the jemalloc in DuckDB's released library.
//
// By default, jemalloc keeps freed memory mapped, in an arena for each CPU. RLIMIT_DATA stops only new mappings, so a
// query could fill all that earlier ones have left, and have the kernel kill the worker.
//
// Freed pages are unmapped over ten seconds, jemalloc's own default. With DuckDB's one second, a query that follows
// another soon would take most of them from the kernel again.
const char *duckdb_je_malloc_conf_2_conf_harder = "retain:false,dirty_decay_ms:10000";
