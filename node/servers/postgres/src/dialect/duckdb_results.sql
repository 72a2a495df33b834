-- What further functions and operators return. Without postgres_semantics, DuckDB's meanings apply to their results.

CREATE MACRO generate_series($a timestamptz, $rest) RETURNS timestamptz;
CREATE MACRO generate_series($a moment, $rest) RETURNS timestamp;
CREATE MACRO generate_series, "//", ifnull, lcm, xor RETURNS common;
CREATE MACRO
    any_value, arg_max, arg_min, bit_and, bit_or, bit_xor, first, last, max_by, min_by, mode, nth_value, list_concat,
    list_distinct, list_filter, list_sort, array_sort, array_reverse, median($x float), median($x numeric),
    median($x interval), "||"($a bytea, $b bytea), "[]"($x text)
RETURNS first;
CREATE MACRO "percentile_cont asc"($shares array, $x), "percentile_cont desc"($shares array, $x) RETURNS floats;
CREATE MACRO "percentile_disc asc"($shares array, $x), "percentile_disc desc"($shares array, $x) RETURNS array;
CREATE MACRO "percentile_cont asc", "percentile_cont desc", median($x integer) RETURNS float;
CREATE MACRO "percentile_disc asc", "percentile_disc desc", "mode asc", "mode desc", time_bucket($width, $x) RETURNS last;
CREATE MACRO time_bucket($width, $x timestamptz, $rest), time_bucket_gapfill($width, $x timestamptz, $rest) RETURNS timestamptz;
CREATE MACRO time_bucket_gapfill($width, $x timestamp, $rest) RETURNS timestamp;
CREATE MACRO time_bucket_gapfill($width, $x date, $rest) RETURNS date;
CREATE MACRO time_bucket_gapfill($width, $x integer, $rest) RETURNS bigint;
CREATE MACRO locf, interpolate($x integer, $rest), interpolate($x float, $rest) RETURNS first;
CREATE MACRO list RETURNS list;
CREATE MACRO list_transform RETURNS array;
CREATE MACRO list_extract, list_max, list_min RETURNS element;
CREATE MACRO timezone($zone, $x timestamptz), localtimestamp, epoch_ms($x integer) RETURNS timestamp;
CREATE MACRO timezone($zone, $x timestamp), statement_timestamp RETURNS timestamptz;
CREATE MACRO localtime RETURNS time;
CREATE MACRO epoch_ms($x moment), grouping, generate_subscripts, hashtext, pg_backend_pid, ntile RETURNS bigint;
CREATE MACRO percent_rank, cume_dist, "**", approx_percentile RETURNS float;
CREATE MACRO approx_percentile_array RETURNS floats;
CREATE MACRO distinct_count RETURNS bigint;
CREATE MACRO "overlaps", "not similar to", "like any", "ilike any", "like all", "^@", regexp_like RETURNS bool;
CREATE MACRO json_extract($j, $path text), json_extract_path($j, $path text), array_to_json RETURNS json;
CREATE MACRO
    json_extract_string($j, $path text), json_extract_path_text($j, $path text), regexp_extract($text, $pattern),
    regexp_extract($text, $pattern, $group integer), encode($bytes, $format), quote_nullable, pg_size_pretty,
    current_setting, current_schema, current_catalog, current_database, format_type, pg_get_expr, pg_get_userbyid,
    pg_get_constraintdef, pg_get_indexdef, pg_get_viewdef, pg_get_serial_sequence, col_description, obj_description, pg_typeof
RETURNS text;
CREATE MACRO current_schemas, parse_ident RETURNS texts;
CREATE MACRO to_regclass, to_regnamespace, to_regrole, to_regtype RETURNS other;

-- Those of DuckDB's `duckdb_functions()` that have one type of result.

CREATE MACRO
    approx_count_distinct, bit_length, century, character_length, count_star, currval, date_diff, date_sub, datediff,
    datesub, day, dayofmonth, dayofweek, dayofyear, decade, epoch_ns, epoch_us, era, hamming, hour, instr, isodow,
    isoyear, len, levenshtein, microsecond, millennium, millisecond, minute, mismatches, month, nextval, octet_length,
    quarter, second, strlen, timezone_hour, timezone_minute, week, weekday, weekofyear, year, yearweek
RETURNS bigint;
CREATE MACRO
    array_contains, array_has, array_has_all, array_has_any, bool_and, bool_or, contains, ends_with, ilike_escape,
    isfinite, isinf, isnan, json_valid, like_escape, list_contains, list_has, list_has_all, list_has_any, map_contains,
    not_ilike_escape, not_like_escape, prefix, regexp_full_match, regexp_matches, signbit, suffix
RETURNS bool;
CREATE MACRO from_base64, from_hex, unhex RETURNS bytea;
CREATE MACRO last_day, today RETURNS date;
CREATE MACRO
    acos, acosh, asin, asinh, atan2, atanh, corr, cosh, cot, covar_pop, covar_samp, entropy, epoch, even, favg, fmod,
    fsum, gamma, julian, kahan_sum, kurtosis, kurtosis_pop, lgamma, list_cosine_distance, list_cosine_similarity,
    list_distance, list_dot_product, list_inner_product, list_negative_dot_product, list_negative_inner_product, log10,
    log2, nextafter, pow, product, regr_avgx, regr_avgy, regr_intercept, regr_r2, regr_slope, regr_sxx, regr_sxy,
    regr_syy, sem, sinh, skewness, stddev, stddev_pop, stddev_samp, sumkahan, tan, tanh, var_pop, var_samp, variance
RETURNS float;
CREATE MACRO array_indexof, list_indexof, list_position, ord, unicode RETURNS int;
CREATE MACRO
    normalized_interval, to_centuries, to_days, to_decades, to_hours, to_microseconds, to_millennia, to_milliseconds,
    to_minutes, to_months, to_quarters, to_seconds, to_weeks, to_years
RETURNS interval;
CREATE MACRO json_array, json_merge_patch, json_object, json_strip_nulls RETURNS json;
CREATE MACRO count_if, countif, factorial RETURNS numeric;
CREATE MACRO array_unique, cardinality, gen_random_uuid, hash, list_unique, uuid, uuidv4, uuidv7 RETURNS other;
CREATE MACRO
    base64, bin, dayname, format_bytes, formatreadablesize, group_concat, hex, lcase, listagg, monthname, overlay,
    printf, sha1, sha256, strftime, strip_accents, to_base64, to_binary, to_hex, typeof, ucase, url_decode, url_encode,
    version
RETURNS text;
CREATE MACRO regexp_extract_all, split, str_split, string_split, string_split_regex RETURNS texts;
CREATE MACRO make_time RETURNS time;
CREATE MACRO make_timestamptz, transaction_timestamp RETURNS timestamptz;
