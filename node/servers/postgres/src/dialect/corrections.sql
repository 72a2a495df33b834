-- Functions and operators for which DuckDB has another value than PostgreSQL, or none. macros.rs describes the syntax.
-- Where they can, the bodies do without lambdas and `error`, which workers do not run.

-- Numbers

CREATE MACRO round($x float) AS round_even($x, 0);
CREATE MACRO "#"($a integer, $b integer) RETURNS common AS xor($a, $b);
-- DuckDB takes the remainder of two DOUBLEs if the types together have more than 38 digits.
CREATE MACRO _pg_remainder($a, $b) AS if(
    typeof($a % $b) = 'DOUBLE', cast_to_type($a::VARCHAR::DECIMAL(38, 15) % $b::VARCHAR::DECIMAL(38, 15), $a % $b), $a % $b
);
-- The quotient is a DOUBLE, which may be just below a whole number.
CREATE MACRO div($a, $b) RETURNS numeric AS round(($a - _pg_remainder($a, $b)) // $b);

-- Texts

CREATE MACRO _pg_first_match($text, $pattern) AS if(
    regexp_matches($text, $pattern),
    regexp_extract($text, $pattern, regexp_matches($pattern, '(^|[^\\])\([^?]')::INTEGER), NULL
);
CREATE MACRO substring($text, $pattern text) AS _pg_first_match($text, $pattern);
-- DuckDB counts a position below 1 from the end.
CREATE MACRO _pg_positive($n) AS if($n < 1, 1, $n);
CREATE MACRO substr($text, $start), substring($text, $start) AS substr($text, _pg_positive($start::BIGINT));
CREATE MACRO substr($text, $start, $count), substring($text, $start, $count) AS substr(
    $text, _pg_positive($start::BIGINT), _pg_positive($count::BIGINT + least($start::BIGINT, 1)) - 1
);
CREATE MACRO split_part($text, $separator, $n) AS CASE
    WHEN $text IS NULL OR $separator IS NULL OR $n IS NULL THEN NULL
    WHEN $separator = '' THEN if(abs($n) = 1, $text, '')
    ELSE split_part($text, $separator, $n)
END;
CREATE MACRO string_to_array($text, $separator) AS CASE
    WHEN $text = '' THEN []
    WHEN $separator = '' AND $text IS NOT NULL THEN [$text]
    ELSE string_split($text, coalesce($separator, ''))
END;
CREATE MACRO to_hex($n int) RETURNS text AS lower(hex($n & 4294967295));
CREATE MACRO to_hex($n) RETURNS text AS lower(hex($n));
CREATE MACRO octet_length($text text) RETURNS int AS strlen($text);
CREATE MACRO length($bytes bytea) AS octet_length($bytes);
CREATE MACRO sha256($bytes bytea) RETURNS bytea AS unhex(sha256($bytes));

CREATE MACRO _pg_likes($text, $patterns) AS unnest(list_transform($patterns, lambda _pg_item: $text LIKE _pg_item));
CREATE MACRO _pg_ilikes($text, $patterns) AS unnest(list_transform($patterns, lambda _pg_item: $text ILIKE _pg_item));
CREATE MACRO "like any"($text, $patterns) AS true = ANY(SELECT _pg_likes($text, coalesce($patterns::text[], [NULL])));
CREATE MACRO "ilike any"($text, $patterns) AS true = ANY(SELECT _pg_ilikes($text, coalesce($patterns::text[], [NULL])));
CREATE MACRO "like all"($text, $patterns) AS true = ALL(SELECT _pg_likes($text, coalesce($patterns::text[], [NULL])));
CREATE MACRO "not like all"($text, $patterns)
AS false = ALL(SELECT _pg_likes($text, coalesce($patterns::text[], [NULL])));
CREATE MACRO "not ilike all"($text, $patterns)
AS false = ALL(SELECT _pg_ilikes($text, coalesce($patterns::text[], [NULL])));

-- Times

CREATE MACRO "extract second"($x) RETURNS numeric AS microsecond($x) * 0.000001;
CREATE MACRO "extract millisecond"($x) RETURNS numeric AS microsecond($x) * 0.001;
CREATE MACRO _pg_months($x) AS 12 * year($x) + month($x);
CREATE MACRO "extract quarter"($x interval) AS month($x) // 3 + if(_pg_months($x) < 0, -1, 1);
CREATE MACRO _pg_micros($x) AS 3600000000 * hour($x) + 60000000 * minute($x) + microsecond($x);
CREATE MACRO sum($x interval) AS to_months((sum(_pg_months($x)) $clauses)::INTEGER)
    + to_days((sum(day($x)) $clauses)::INTEGER) + to_microseconds((sum(_pg_micros($x)) $clauses)::BIGINT);
CREATE MACRO "-"($a time, $b time) AS to_microseconds(date_diff('microsecond', $b, $a));
CREATE MACRO "+"($day date, $other quoted), "-"($day date, $other quoted);
CREATE MACRO "+"($day date, $days integer), "-"($day date, $days integer) AS $day $op $days::INTEGER;
CREATE MACRO "truncate century"($x moment) RETURNS first AS date_trunc('century', $x - to_years(1)) + to_years(1);
CREATE MACRO "truncate millennium"($x moment) RETURNS first AS date_trunc('millennium', $x - to_years(1)) + to_years(1);
-- DuckDB's own compare the days of intervals before their hours.
CREATE MACRO least($a interval, $rest) AS list_min([$a, $rest]);
CREATE MACRO greatest($a interval, $rest) AS list_max([$a, $rest]);
CREATE MACRO clock_timestamp() RETURNS timestamptz AS now();

-- Arrays

CREATE MACRO array_length($array, $dimension) AS nullif(array_length($array, $dimension), 0);
CREATE MACRO cardinality($array array) RETURNS int AS len($array);
CREATE MACRO "||"($a texts, $b texts), "||"($a array, $b array), array_cat($a, $b) AS coalesce($a || $b, $a, $b);
CREATE MACRO "||"($array array, $item exact), "||"($array texts, $item text) AS list_append($array, $item);
CREATE MACRO "@>"($a texts, $b texts), "@>"($a array, $b array)
AS if($a IS NULL, NULL, list_has_all($a, $b) AND list_count($b) = len($b));
CREATE MACRO "<@"($a texts, $b texts), "<@"($a array, $b array)
AS if($b IS NULL, NULL, list_has_all($b, $a) AND list_count($a) = len($a));
