-- What has PostgreSQL's meaning only with the setting postgres_semantics. macros.rs describes the syntax.

-- `//` divides integers without a remainder and other numbers with one, and refuses a zero.
CREATE MACRO "/"($a interval, $b) RETURNS interval;
CREATE MACRO "/"($a float, $b), "/"($a, $b float), "/"($a numeric, $b unknown), "/"($a unknown, $b numeric) RETURNS common
AS $a::DOUBLE // $b;
CREATE MACRO "/"($a numeric, $b), "/"($a, $b numeric) RETURNS quotient AS $a::DOUBLE // $b;
CREATE MACRO "/"($a unknown, $b), "/"($a, $b unknown), "/"($a, $b) RETURNS common AS $a // $b;
CREATE MACRO "%"($a numeric, $b numeric), mod($a numeric, $b numeric) RETURNS common AS _pg_remainder($a, $b);
CREATE MACRO avg($x exact) RETURNS quotient;

-- A quotient is a DOUBLE, so it may be a few steps beside the decimal that it stands for. Those of a large one are too wide.
CREATE MACRO _pg_beside($x, $end) AS if(
    abs($x::DOUBLE) < 1e13, nextafter(nextafter(nextafter($x::DOUBLE, $end::DOUBLE), $end::DOUBLE), $end::DOUBLE), $x::DOUBLE
);
CREATE MACRO "<"($a quotient, $b), ">="($a quotient, $b) AS _pg_beside($a, 'inf') $op $b;
CREATE MACRO ">"($a quotient, $b), "<="($a quotient, $b) AS _pg_beside($a, '-inf') $op $b;
CREATE MACRO "<"($a, $b quotient), ">="($a, $b quotient) AS $a $op _pg_beside($b, '-inf');
CREATE MACRO ">"($a, $b quotient), "<="($a, $b quotient) AS $a $op _pg_beside($b, 'inf');
CREATE MACRO "="($a quotient, $b), "="($b, $a quotient), _pg_is_near($a, $b)
AS $b >= _pg_beside($a, '-inf') AND $b <= _pg_beside($a, 'inf');
CREATE MACRO "<>"($a quotient, $b), "<>"($b, $a quotient), "!="($a quotient, $b), "!="($b, $a quotient)
AS NOT _pg_is_near($a, $b);
CREATE MACRO "::numeric"($x quotient) AS if(abs($x) < 1e12, printf('%.15g', $x::DOUBLE), $x::VARCHAR);
CREATE MACRO "::numeric"($x float) AS _pg_numeric_text($x);
-- A cast would round to even.
CREATE MACRO "::int"($x quotient), "::bigint"($x quotient), round($x quotient) AS round(_pg_past_tie($x, 0));
CREATE MACRO "::int"($x numeric), "::bigint"($x numeric) AS round($x);
-- For a decimal, this factor is 1.
CREATE MACRO _pg_nudged($x, $places, $outwards)
AS $x * if(abs($x::DOUBLE) < power(10, 13 - $places), cast_to_type(1 + 4e-16 * $outwards, trunc($x)), 1::TINYINT);
-- After a subtraction, as in `(a / b - 1) * 100`, the error is no longer relative to the value.
CREATE MACRO _pg_past_tie($x, $places) AS _pg_nudged($x, $places, 1) + sign($x) * power(10, -10 - $places);
CREATE MACRO round($x quotient, $places) RETURNS first AS round(_pg_past_tie($x, $places), $places);
CREATE MACRO "as digits"($x quotient) AS _pg_nudged($x, 0, 1);
CREATE MACRO round($x numeric, $places) RETURNS first AS round(_pg_nudged($x, $places, 1), $places);
CREATE MACRO trunc($x numeric, $places) RETURNS first AS trunc(_pg_nudged($x, $places, 1), $places);
CREATE MACRO trunc($x numeric) AS trunc(_pg_nudged($x, 0, 1));
CREATE MACRO floor($x numeric) AS floor(_pg_nudged($x, 0, sign($x)));
CREATE MACRO ceil($x numeric), ceiling($x numeric) AS ceil(_pg_nudged($x, 0, -sign($x)));
-- Only a true decimal would be taken for one here, and that needs no factor.
CREATE MACRO round($x unknown, $places), trunc($x unknown, $rest), floor($x unknown), ceil($x unknown), ceiling($x unknown);

-- DuckDB would round the default to the type of the value.
CREATE MACRO lag($x exact, $n, $default numeric), lag($x exact, $n, $default float), lag($x numeric, $n, $default quoted),
    lag($x date, $n, $default moment)
RETURNS common AS lag(if(false, $default, $x), $n, $default) $clauses;
CREATE MACRO lead($x exact, $n, $default numeric), lead($x exact, $n, $default float), lead($x numeric, $n, $default quoted),
    lead($x date, $n, $default moment)
RETURNS common AS lead(if(false, $default, $x), $n, $default) $clauses;

-- PostgreSQL sorts the values to find the distinct ones, and applications rely on that.
CREATE MACRO "array_agg distinct"($x) AS array_agg($distinct $x ORDER BY $x) $clauses;
CREATE MACRO "string_agg distinct"($x text, $separator) AS string_agg($distinct $x, $separator ORDER BY $x) $clauses;
CREATE MACRO "json_agg distinct"($x respelled), "jsonb_agg distinct"($x respelled)
AS _pg_json_strings(list($distinct $x ORDER BY $x) $clauses);
CREATE MACRO "json_agg distinct"($x), "jsonb_agg distinct"($x) AS to_json(list($distinct $x ORDER BY $x) $clauses);

-- Without a variance, these are NaN to DuckDB.
CREATE MACRO corr($y, $x) RETURNS float AS if(regr_sxx($y, $x) $clauses * regr_syy($y, $x) $clauses = 0, NULL, corr($y, $x) $clauses);
CREATE MACRO regr_slope($y, $x) RETURNS float AS if(regr_sxx($y, $x) $clauses = 0, NULL, regr_slope($y, $x) $clauses);
CREATE MACRO "percentile_cont asc"($share, $x numeric) AS percentile_cont($share) WITHIN GROUP (ORDER BY $x::DOUBLE) $clauses;
CREATE MACRO "percentile_cont desc"($share, $x numeric)
AS percentile_cont($share) WITHIN GROUP (ORDER BY $x::DOUBLE DESC) $clauses;

CREATE MACRO series($first date, $last date, $step) RETURNS timestamptz;
CREATE MACRO generate_series($first date, $last date, $step) RETURNS timestamptz
AS unnest(generate_series($first::TIMESTAMPTZ, $last::TIMESTAMPTZ, $step::INTERVAL));
CREATE MACRO generate_series($first date, $last date, $step)
AS TABLE generate_series($first::TIMESTAMPTZ, $last::TIMESTAMPTZ, $step::INTERVAL);
CREATE MACRO generate_series($first, $last) AS unnest(generate_series($first, $last));
CREATE MACRO generate_series($first, $last, $step) AS unnest(generate_series($first, $last, $step));

CREATE MACRO "+"($time timestamptz, $other quoted), "-"($time timestamptz, $other quoted);
-- DuckDB subtracts the hours first, and the months last.
CREATE MACRO "+"($time timestamptz, $span interval), "-"($time timestamptz, $span interval)
AS (($time $op to_months(_pg_months($span)::INTEGER)) $op to_days(day($span)::INTEGER)) $op to_microseconds(_pg_micros($span));
-- It counts the days of the calendar, which may have 23 or 25 hours.
CREATE MACRO "-"($a moment, $b quoted), "-"($a quoted, $b date), "-"($a quoted, $b timestamp);
CREATE MACRO "-"($a timestamptz, $b moment), "-"($a moment, $b timestamptz)
AS make_timestamp(epoch_us($a::TIMESTAMPTZ)) - make_timestamp(epoch_us($b::TIMESTAMPTZ));
CREATE MACRO "at time zone"($day date, $zone) RETURNS timestamp;
CREATE MACRO timezone($zone, $day date) RETURNS timestamp AS timezone($zone, $day::TIMESTAMPTZ);
-- TimescaleDB's `time_bucket`, whose buckets of hours follow summer time. A time that the clocks show twice means the
-- later one, which may be after the row's. It has only DuckDB's functions, so that a table's definition can have it too.
CREATE MACRO _pg_zoned_bucket($width, $time, $zone) AS _pg_bucket_from(
    $width::INTERVAL, $time::TIMESTAMPTZ, timezone($zone, time_bucket($width::INTERVAL, timezone($zone, $time::TIMESTAMPTZ)))
);
CREATE MACRO _pg_bucket_from($width, $time, $start)
AS CASE WHEN $start > $time THEN time_bucket($width, $time, $start) ELSE $start END;
CREATE MACRO "truncate century"($day date) RETURNS timestamptz
AS (date_trunc('century', $day - to_years(1)) + to_years(1))::TIMESTAMPTZ;
CREATE MACRO "truncate millennium"($day date) RETURNS timestamptz
AS (date_trunc('millennium', $day - to_years(1)) + to_years(1))::TIMESTAMPTZ;
CREATE MACRO date_trunc($unit, $day date) RETURNS timestamptz AS date_trunc($unit, $day::TIMESTAMPTZ);

CREATE MACRO _pg_similar($pattern) AS ('(?s)' || array_to_string(list_transform(
    regexp_extract_all($pattern, '(?s)\\.|\[\^?\]?(?:\[:\w+:\]|[^\]])*\]|.'),
    lambda part: CASE WHEN part = '%' THEN '.*' WHEN part = '_' THEN '.' WHEN part IN ('.', '^', '$') THEN '\' || part
        ELSE part END
), ''));
CREATE MACRO "similar to"($text, $pattern) AS regexp_full_match($text, _pg_similar($pattern));
CREATE MACRO "not similar to"($text, $pattern) AS NOT regexp_full_match($text, _pg_similar($pattern));

-- DuckDB counts a subscript below 1 from the end.
CREATE MACRO "[]"($array array, $index) AS $array[if($index > 0, $index, NULL)];
CREATE MACRO "[]"($array array, $first, $last) AS $array[_pg_positive($first):_pg_positive($last + 1) - 1];
CREATE MACRO array_to_string($array array, $separator), array_to_string($array unknown, $separator),
    _pg_joined($array, $separator) RETURNS text
AS if($array IS NULL OR $separator IS NULL, NULL, coalesce(array_to_string($array, $separator), ''));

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
CREATE MACRO "::text"($x float) AS if(typeof($x) IN ('DOUBLE', 'FLOAT'), _pg_float_text($x::VARCHAR), $x::VARCHAR);
CREATE MACRO "::text"($x numeric), "as output"($x numeric), _pg_decimal_text($x)
AS if(typeof($x) = 'DOUBLE', regexp_replace($x::VARCHAR, '\.0$', ''), $x::VARCHAR);
CREATE MACRO "||"($a text, $b numeric) AS $a || _pg_decimal_text($b);
CREATE MACRO "||"($a numeric, $b text) AS _pg_decimal_text($a) || $b;
CREATE MACRO "::text"($x interval) AS _pg_interval_text($x::VARCHAR);
CREATE MACRO "::text"($x unknown) AS _pg_unless(
    regexp_full_match(typeof($x), '.*]|BLOB|JSON'), '42P18: the text of this value depends on its type: cast it to that first',
    _pg_text($x)
);
CREATE MACRO "::text"($x bytea) AS '\x' || lower(hex($x));
CREATE MACRO "::text"($x array) AS _pg_array_text($x::VARCHAR[]);
CREATE MACRO "||"($a text, $b float), "||"($a text, $b interval) AS $a || _pg_text($b);
CREATE MACRO "||"($a float, $b text), "||"($a interval, $b text) AS _pg_text($a) || $b;

CREATE MACRO "as output"($x bool) AS left($x::VARCHAR, 1);
CREATE MACRO "as output"($x float), "as output"($x interval) AS _pg_text($x);
CREATE MACRO "as output"($x bytea) AS '\x' || lower(hex($x));
CREATE MACRO "as output"($x array) AS _pg_array_text($x::VARCHAR[]);
CREATE MACRO "as output"($x jsonb) AS _pg_jsonb_text($x);
CREATE MACRO concat($rest output) AS concat($rest);
CREATE MACRO concat_ws($rest output) AS concat_ws($rest);

-- JSON

CREATE MACRO "as json"($x timestamp) AS replace($x::VARCHAR, ' ', 'T');
CREATE MACRO "as json"($x timestamptz), _pg_json_time($x) AS regexp_replace(replace($x::VARCHAR, ' ', 'T'), '[-+]\d\d$', '\0:00');
CREATE MACRO "as json"($x interval) AS _pg_text($x);
CREATE MACRO "as json"($x bytea) AS '\x' || lower(hex($x));
-- The sum has a digit before its point.
CREATE MACRO "as json"($x numeric), "as json"($x float) AS regexp_replace(($x + 0)::VARCHAR, '\.0$', '')::JSON;
CREATE MACRO _pg_json_strings($items) AS to_json(list_transform($items, lambda _pg_item: CASE typeof(_pg_item)
    WHEN 'BLOB' THEN '\x' || lower(hex(_pg_item::VARCHAR::BLOB))
    WHEN 'INTERVAL' THEN _pg_interval_text(_pg_item::VARCHAR)
    ELSE _pg_json_time(_pg_item)
END));
CREATE MACRO json_agg($x respelled), jsonb_agg($x respelled) AS _pg_json_strings(list($distinct $x $order) $clauses);
CREATE MACRO json_object_agg($key, $rest json)
AS ('{' || string_agg($distinct _pg_json_member($key, $rest), ',' $order) $clauses || '}')::JSON;
CREATE MACRO jsonb_object_agg($key, $rest json)
AS _pg_jsonb_object(list($distinct {'key': $key::VARCHAR, 'value': to_json($rest)} $order) $clauses);
CREATE MACRO to_json($rest json), to_jsonb($rest json) AS to_json($rest);
CREATE MACRO json_build_object($rest json), jsonb_build_object($rest json) AS json_object($rest);
CREATE MACRO json_build_array($rest json), jsonb_build_array($rest json) AS json_array($rest);

-- DuckDB takes a key that begins with $ or / for a path. A parameter may be a number.
CREATE MACRO _pg_json_step($key) AS cast_to_type(if(
    left($key::VARCHAR, 1) IN ('$', '/'), '/' || replace(replace($key::VARCHAR, '~', '~0'), '/', '~1'), $key::VARCHAR
), coalesce($key, '0'));
CREATE MACRO "->"($j document, $key text) AS json_extract($j, _pg_json_step($key));
CREATE MACRO "->>"($j jsonb, $key text) AS _pg_jsonb_field($j, _pg_json_step($key));
CREATE MACRO "->>"($j json, $key text) AS json_extract_string($j, _pg_json_step($key));

-- Set operations

-- They compare documents by their texts.
CREATE MACRO "as combined"($j jsonb) AS _pg_jsonb_text($j)::JSON;
-- The left side of IN gets such a conversion only as the argument of a macro.
CREATE MACRO "in"($x numeric, $query numeric), "not in"($x numeric, $query numeric) AS $x $op $query;

-- Regular expressions, in which RE2's dot matches no line break

CREATE MACRO "~"($text text, $pattern), "~"($text unknown, $pattern), regexp_like($text, $pattern)
AS regexp_matches($text, _pg_regex($pattern, ''));
CREATE MACRO "!~"($text text, $pattern), "!~"($text unknown, $pattern) AS NOT regexp_matches($text, _pg_regex($pattern, ''));
CREATE MACRO "~*"($text text, $pattern), "~*"($text unknown, $pattern) AS regexp_matches($text, _pg_regex($pattern, 'i'));
CREATE MACRO "!~*"($text text, $pattern), "!~*"($text unknown, $pattern)
AS NOT regexp_matches($text, _pg_regex($pattern, 'i'));
CREATE MACRO regexp_like($text, $pattern, $flags) AS regexp_matches($text, _pg_regex($pattern, $flags));
CREATE MACRO regexp_replace($text, $pattern, $new) AS regexp_replace($text, _pg_regex($pattern, ''), $new);
CREATE MACRO regexp_replace($text, $pattern, $new, $flags)
AS regexp_replace($text, _pg_regex($pattern, $flags), $new, _pg_regex_options($flags));
CREATE MACRO "regexp_matches item"($text, $pattern) AS unnest(_pg_regex_groups($text, $pattern, '')[:1]);
CREATE MACRO "regexp_matches item"($text, $pattern, $flags) AS unnest(_pg_regex_groups($text, $pattern, $flags)[:1]);
CREATE MACRO regexp_split_to_array($text, $pattern) AS regexp_split_to_array($text, _pg_regex($pattern, ''));
CREATE MACRO substring($text, $pattern text) AS _pg_match($text, _pg_regex($pattern, ''), _pg_regex_group($pattern));
