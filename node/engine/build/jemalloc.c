// Overrides a weak symbol of the jemalloc in DuckDB's released library.
//
// By default, jemalloc keeps freed memory mapped, in an arena for each CPU. RLIMIT_DATA stops only new mappings, so a
// query could fill all that earlier ones have left, and have the kernel kill the worker.
const char *duckdb_je_malloc_conf_2_conf_harder = "retain:false";
