-- What has PostgreSQL's meaning only with the setting postgres_semantics. macros.rs describes the syntax.

-- `//` divides integers without a remainder and other numbers with one, and refuses a zero.
CREATE MACRO "/"($a interval, $b) RETURNS interval;
CREATE MACRO "/"($a numeric, $b), "/"($a, $b numeric), "/"($a float, $b), "/"($a, $b float) RETURNS common
AS $a::DOUBLE // $b;
CREATE MACRO "/"($a, $b) RETURNS common AS $a // $b;
-- A quotient is a DOUBLE, which a cast would round to even.
CREATE MACRO "::int"($x numeric), "::bigint"($x numeric) AS round($x);

CREATE MACRO generate_series($first, $last) AS unnest(generate_series($first, $last));
CREATE MACRO generate_series($first, $last, $step) AS unnest(generate_series($first, $last, $step));

-- DuckDB subtracts the months last.
CREATE MACRO "+"($time timestamptz, $other quoted), "-"($time timestamptz, $other quoted);
CREATE MACRO "+"($time timestamptz, $span interval), "-"($time timestamptz, $span interval)
AS ($time $op to_months(_pg_months($span)::INTEGER)) $op ($span - to_months(_pg_months($span)::INTEGER));
CREATE MACRO date_trunc($unit, $day date) RETURNS timestamptz AS date_trunc($unit, $day::TIMESTAMPTZ);

CREATE MACRO _pg_similar($text, $pattern) AS regexp_full_match($text, '(?s)' || array_to_string(list_transform(
    regexp_extract_all($pattern, '(?s)\\.|\[\^?\]?(?:\[:\w+:\]|[^\]])*\]|.'),
    lambda part: CASE WHEN part = '%' THEN '.*' WHEN part = '_' THEN '.' WHEN part IN ('.', '^', '$') THEN '\' || part
        ELSE part END
), ''));
CREATE MACRO "similar to"($text, $pattern) AS _pg_similar($text, $pattern);
CREATE MACRO "not similar to"($text, $pattern) AS NOT _pg_similar($text, $pattern);

-- DuckDB counts a subscript below 1 from the end.
CREATE MACRO "[]"($array array, $index) AS $array[if($index > 0, $index, NULL)];
CREATE MACRO "[]"($array array, $first, $last) AS $array[_pg_positive($first):_pg_positive($last + 1) - 1];

-- Values as text

CREATE MACRO _pg_float_text($text)
AS replace(replace(regexp_replace($text, '\.0$', ''), 'inf', 'Infinity'), 'nan', 'NaN');
CREATE MACRO _pg_interval_text($text) AS regexp_replace(
    regexp_replace(replace($text, 'month', 'mon'), '(-1 [a-z]*[rny])\b', '\1s', 'g'), '(-\d+ [a-z]+ )(\d)', '\1+\2', 'g'
);
CREATE MACRO _pg_array_text($items) AS '{' || array_to_string(list_transform($items, lambda item: CASE
    WHEN regexp_matches(item, '(?i)^(null)?$|[\s{},"\\]') THEN '"' || regexp_replace(item, '["\\]', '\\\0', 'g') || '"'
    ELSE coalesce(item, 'NULL')
END), ',') || '}';
CREATE MACRO _pg_text($x) AS CASE
    WHEN typeof($x) IN ('DOUBLE', 'FLOAT') THEN _pg_float_text($x::VARCHAR)
    WHEN typeof($x) = 'INTERVAL' THEN _pg_interval_text($x::VARCHAR)
    ELSE $x::VARCHAR
END;
CREATE MACRO "::text"($x float), "::text"($x numeric), "::text"($x interval), "::text"($x unknown) AS _pg_text($x);
CREATE MACRO "::text"($x bytea) AS '\x' || lower(hex($x));
CREATE MACRO "::text"($x array) AS _pg_array_text($x::VARCHAR[]);
CREATE MACRO "||"($a text, $b float), "||"($a text, $b interval) AS $a || _pg_text($b);
CREATE MACRO "||"($a float, $b text), "||"($a interval, $b text) AS _pg_text($a) || $b;
