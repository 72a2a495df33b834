-- Further functions of PostgreSQL that DuckDB lacks. A user's macro with the same name goes first.

-- Numbers

CREATE MACRO width_bucket($x, $low, $high, $count) RETURNS int AS _pg_unless(
    $count <= 0 OR $low = $high, '22023: width_bucket needs a positive count, and bounds that differ',
    CASE
        WHEN $count IS NULL THEN NULL
        WHEN $low < $high AND $x < $low OR $low > $high AND $x > $low THEN 0
        WHEN $low < $high AND $x >= $high OR $low > $high AND $x <= $high THEN $count + 1
        ELSE floor(_pg_bucket($x - $low, $high - $low, $count)) + 1
    END::INTEGER
);
-- A quotient of decimals is a DOUBLE, which may be just below a whole number.
CREATE MACRO _pg_bucket($part, $whole, $count) AS if(
    typeof($part * $whole) IN ('DOUBLE', 'FLOAT'), $count * ($part::DOUBLE / $whole), round($count * ($part / $whole), 10)
);
CREATE MACRO width_bucket($x, $bounds array), width_bucket($x, $bounds) RETURNS int
AS if($x IS NULL, NULL, len(list_filter($bounds, lambda _pg_item: _pg_item <= $x)))::INTEGER;
-- Multiples of 30 and 45 degrees have exact results.
CREATE MACRO _pg_exact($x) AS if(abs($x - round($x, 1)) < 5e-16 * greatest(1, abs($x)), round($x, 1) + 0, $x);
CREATE MACRO sind($x) RETURNS float AS _pg_exact(sin(radians($x % 360)));
CREATE MACRO cosd($x) RETURNS float AS _pg_exact(cos(radians($x % 360)));
CREATE MACRO tand($x) RETURNS float AS if(cosd($x) = 0, sind($x) * 'inf'::DOUBLE, _pg_exact(tan(radians($x % 360))));
CREATE MACRO cotd($x) RETURNS float AS tand(90 - $x);
CREATE MACRO asind($x) RETURNS float AS _pg_exact(degrees(asin($x)));
CREATE MACRO acosd($x) RETURNS float AS _pg_exact(degrees(acos($x)));
CREATE MACRO atand($x) RETURNS float AS degrees(atan($x));
CREATE MACRO atan2d($y, $x) RETURNS float AS degrees(atan2($y, $x));
CREATE MACRO random($low integer, $high integer) RETURNS common
AS $low + floor(random() * ($high::DOUBLE - $low + 1))::BIGINT;
CREATE MACRO random_normal() RETURNS float AS sqrt(-2 * ln(1 - random())) * cos(2 * pi() * random());
CREATE MACRO random_normal($mean, $deviation) RETURNS float AS $mean + $deviation * random_normal();
CREATE MACRO min_scale($x) RETURNS int AS (_pg_positive(_pg_decimal_places($x::VARCHAR) + 1) - 1)::INTEGER;
CREATE MACRO scale($x) RETURNS int AS len(regexp_extract($x::VARCHAR, '\.(\d*)', 1))::INTEGER;
CREATE MACRO "as missing"($x) AS ($x IS NULL)::INTEGER;
CREATE MACRO num_nulls($rest missing) RETURNS int AS list_sum([$rest])::INTEGER;
CREATE MACRO num_nonnulls($rest missing) RETURNS int AS (len([$rest]) - list_sum([$rest]))::INTEGER;
CREATE MACRO int2($x) RETURNS int AS $x::SMALLINT;
CREATE MACRO int4($x) RETURNS int AS $x::INTEGER;
CREATE MACRO int8($x) RETURNS bigint AS $x::BIGINT;
CREATE MACRO float4($x) RETURNS float AS $x::REAL;
CREATE MACRO float8($x) RETURNS float AS $x::DOUBLE;
CREATE MACRO uuid_generate_v4() RETURNS other AS uuidv4();

-- Texts

CREATE MACRO lpad($text, $length) AS lpad($text, $length, ' ');
CREATE MACRO rpad($text, $length) AS rpad($text, $length, ' ');
CREATE MACRO normalize($text) RETURNS text AS nfc_normalize($text);
CREATE MACRO to_bin($n int) RETURNS text AS bin($n & 4294967295);
CREATE MACRO to_bin($n bigint) RETURNS text AS bin($n);
CREATE MACRO to_oct($n int) RETURNS text AS printf('%o', $n & 4294967295);
CREATE MACRO _pg_in_utf8($encoding, $x)
AS _pg_unless(upper($encoding) NOT IN ('UTF8', 'UTF-8'), '0A000: the only encoding is UTF8', $x);
CREATE MACRO convert_to($text, $encoding) RETURNS bytea AS _pg_in_utf8($encoding, encode($text));
CREATE MACRO convert_from($bytes, $encoding) RETURNS text AS _pg_in_utf8($encoding, decode($bytes::bytea));
CREATE MACRO get_byte($bytes, $n) RETURNS int AS ('0x' || substr(hex($bytes::bytea), 2 * $n::UINTEGER + 1, 2))::INTEGER;
CREATE MACRO string_to_array($text, $separator, $null)
AS list_transform(_pg_split($text, $separator), lambda _pg_item: nullif(_pg_item, $null));
CREATE MACRO string_to_table($text, $separator) RETURNS text AS unnest(_pg_split($text, $separator));
CREATE MACRO string_to_table($text, $separator, $null) RETURNS text AS unnest(string_to_array($text, $separator, $null));

-- Regular expressions

CREATE MACRO regexp_match($text, $pattern) RETURNS texts AS regexp_match($text, $pattern, '');
CREATE MACRO regexp_match($text, $pattern, $flags) RETURNS texts AS _pg_regex_first($text, $pattern, $flags);
CREATE MACRO _pg_regex_first($text, $pattern, $flags) AS _pg_regex_groups($text, $pattern, $flags)[1];
CREATE MACRO regexp_matches($text, $pattern) AS TABLE unnest(_pg_regex_groups($text, $pattern, '')[:1]);
CREATE MACRO regexp_matches($text, $pattern, $flags)
AS TABLE unnest(_pg_regex_groups($text, $pattern, $flags)[:if(contains($flags, 'g'), -1, 1)]);
CREATE MACRO "all matches"($text, $pattern, $flags) RETURNS texts AS unnest(_pg_regex_groups($text, $pattern, $flags));
CREATE MACRO regexp_split_to_table($text, $pattern) AS TABLE unnest(string_split_regex($text, _pg_regex($pattern, '')));
CREATE MACRO regexp_split_to_table($text, $pattern, $flags) AS unnest(string_split_regex($text, _pg_regex($pattern, $flags)));
CREATE MACRO _pg_matches($text, $pattern, $start, $flags, $group) AS _pg_unless(
    $start > 1 AND regexp_matches($pattern, '(^|[^\[])\^|\\[AmMyY]'), '0A000: a pattern with an anchor has to start at 1',
    regexp_extract_all(substr($text, $start), _pg_regex($pattern, $flags), $group)
);
CREATE MACRO regexp_count($text, $pattern) RETURNS int AS regexp_count($text, $pattern, 1, '');
CREATE MACRO regexp_count($text, $pattern, $start) RETURNS int AS regexp_count($text, $pattern, $start, '');
CREATE MACRO regexp_count($text, $pattern, $start, $flags) RETURNS int
AS len(_pg_matches($text, $pattern, $start, $flags, 0))::INTEGER;
CREATE MACRO regexp_substr($text, $pattern) RETURNS text AS _pg_match($text, _pg_regex($pattern, ''), 0);
CREATE MACRO regexp_substr($text, $pattern, $start) RETURNS text AS _pg_matches($text, $pattern, $start, '', 0)[1];
CREATE MACRO regexp_substr($text, $pattern, $start, $n) RETURNS text AS _pg_matches($text, $pattern, $start, '', 0)[$n];
CREATE MACRO regexp_substr($text, $pattern, $start, $n, $flags) RETURNS text
AS _pg_matches($text, $pattern, $start, $flags, 0)[$n];
CREATE MACRO regexp_substr($text, $pattern, $start, $n, $flags, $group) RETURNS text
AS _pg_matches($text, $pattern, $start, $flags, $group)[$n];
CREATE MACRO regexp_instr($text, $pattern) RETURNS int
AS strpos(regexp_replace($text, _pg_regex($pattern, ''), chr(0)), chr(0))::INTEGER;

-- Times

CREATE MACRO date_trunc($unit, $time, $zone) RETURNS timestamptz AS if(
    -- Within the hour that the end of summer time repeats, the offset stays.
    regexp_matches($unit, '(?i)hour|minute|second'),
    $time::TIMESTAMPTZ - (timezone($zone, $time::TIMESTAMPTZ) - date_trunc($unit, timezone($zone, $time::TIMESTAMPTZ))),
    timezone($zone, if(
        regexp_matches($unit, '(?i)centur|millenni'),
        date_trunc($unit, timezone($zone, $time::TIMESTAMPTZ) - to_years(1)) + to_years(1),
        date_trunc($unit, timezone($zone, $time::TIMESTAMPTZ))
    ))
);
CREATE MACRO _pg_span($months, $days, $micros)
AS to_months($months::INTEGER) + to_days($days::INTEGER) + to_microseconds($micros::BIGINT);
CREATE MACRO _pg_days_and_hours($months, $micros) AS _pg_span($months, $micros // 86400000000, $micros % 86400000000);
CREATE MACRO _pg_months_and_days($days, $micros) AS _pg_span($days // 30, $days % 30, $micros);
CREATE MACRO _pg_justified($micros) AS _pg_months_and_days($micros // 86400000000, $micros % 86400000000);
CREATE MACRO _pg_length($x) AS 86400000000::HUGEINT * (30 * _pg_months($x) + day($x)) + _pg_micros($x);
CREATE MACRO justify_hours($x) RETURNS interval
AS _pg_days_and_hours(_pg_months($x::INTERVAL), 86400000000::HUGEINT * day($x::INTERVAL) + _pg_micros($x::INTERVAL));
CREATE MACRO justify_days($x) RETURNS interval
AS _pg_months_and_days(30 * _pg_months($x::INTERVAL) + day($x::INTERVAL), _pg_micros($x::INTERVAL));
CREATE MACRO justify_interval($x) RETURNS interval AS _pg_justified(_pg_length($x::INTERVAL));
CREATE MACRO isfinite($x interval) RETURNS bool AS $x = $x;
CREATE MACRO _pg_shifted($time, $span, $zone) AS timezone($zone, timezone($zone, $time::TIMESTAMPTZ)
    + to_months(_pg_months($span)::INTEGER) + to_days(day($span)::INTEGER)) + to_microseconds(_pg_micros($span));
CREATE MACRO date_add($time, $span, $zone) RETURNS timestamptz AS _pg_shifted($time, $span::INTERVAL, $zone);
CREATE MACRO date_subtract($time, $span, $zone) RETURNS timestamptz AS _pg_shifted($time, -$span::INTERVAL, $zone);
CREATE MACRO date_subtract($time, $span) RETURNS timestamptz AS $time::TIMESTAMPTZ + -$span::INTERVAL;
-- A period has its start, but not its end. A missing end is unknown.
CREATE MACRO _pg_end($a, $b) AS if($a IS NULL OR $b IS NULL, NULL, greatest($a, $b));
CREATE MACRO _pg_overlaps($a, $b, $c, $d) AS CASE
    WHEN least($a, $b) > least($c, $d) THEN least($a, $b) < _pg_end($c, $d) OR _pg_end($a, $b) < _pg_end($c, $d)
    WHEN least($a, $b) < least($c, $d) THEN least($c, $d) < _pg_end($a, $b) OR _pg_end($c, $d) < _pg_end($a, $b)
    WHEN _pg_end($a, $b) IS NOT NULL AND _pg_end($c, $d) IS NOT NULL THEN true
END;

-- Arrays

CREATE MACRO array_ndims($array) RETURNS int
AS if(len($array) > 0, len(regexp_extract(typeof($array), '(\[\])*$')) // 2, NULL)::INTEGER;
CREATE MACRO _pg_flat($array, $x)
AS _pg_unless(suffix(typeof($array), '][]'), '0A000: this needs an array of one dimension', $x);
CREATE MACRO array_dims($array) RETURNS text AS _pg_flat($array, '[1:' || nullif(len($array), 0) || ']');
CREATE MACRO array_fill($value, $sizes ints) RETURNS list
AS _pg_unless(len($sizes) <> 1, '0A000: array_fill makes arrays of one dimension', repeat([$value], $sizes[1]));
CREATE MACRO array_positions($array, $value) RETURNS ints
AS list_filter(generate_series(1, len($array)), lambda _pg_at: $array[_pg_at] IS NOT DISTINCT FROM $value)::INTEGER[];
CREATE MACRO array_position($array, $value, $start)
AS array_position($array[_pg_positive($start):], $value) + _pg_positive($start) - 1;
CREATE MACRO array_replace($array, $old, $new)
AS list_transform($array, lambda _pg_item: if(_pg_item IS NOT DISTINCT FROM $old, $new, _pg_item));
CREATE MACRO trim_array($array, $count) AS _pg_unless(
    $count NOT BETWEEN 0 AND len($array), '22023: the array has not that many elements', $array[:len($array) - $count]
);
CREATE MACRO array_to_string($array, $separator, $null)
AS _pg_joined(list_transform($array, lambda _pg_item: coalesce(_pg_item::VARCHAR, $null)), $separator);

-- JSON

CREATE MACRO json_extract_path($j, $a, $b, $rest) RETURNS json AS json_extract($j, _pg_json_pointer([$a, $b, $rest]));
CREATE MACRO json_extract_path_text($j, $a, $b, $rest) RETURNS text
AS json_extract_string($j, _pg_json_pointer([$a, $b, $rest]));
CREATE MACRO jsonb_contains($a, $b) RETURNS bool AS _pg_json_contains($a::JSON, $b::JSON);
CREATE MACRO jsonb_contained($a, $b) RETURNS bool AS _pg_json_contains($b::JSON, $a::JSON);
CREATE MACRO jsonb_exists($j, $key) RETURNS bool AS _pg_json_has($j::JSON, $key::VARCHAR);
CREATE MACRO jsonb_exists_any($j, $keys texts) RETURNS bool AS list_has_any(_pg_json_names($j::JSON), _pg_json_texts($keys));
CREATE MACRO jsonb_exists_all($j, $keys texts) RETURNS bool AS list_has_all(_pg_json_names($j::JSON), _pg_json_texts($keys));
CREATE MACRO jsonb_object($keys texts, $items texts) RETURNS jsonb AS to_json(map($keys, $items));
CREATE MACRO jsonb_object($pairs texts) RETURNS jsonb AS _pg_flat($pairs, to_json(map($pairs[1:-1:2], $pairs[2:-1:2])));
CREATE MACRO jsonb_set($j document, $path texts, $value document, $creates) RETURNS jsonb
AS if($creates OR json_exists($j, _pg_json_pointer($path)), _pg_jsonb_set($j, $path, $value), $j);
CREATE MACRO jsonb_set_lax($j document, $path texts, $value document) RETURNS jsonb
AS _pg_jsonb_set($j, $path, coalesce($value, 'null'));
CREATE MACRO _pg_inserted($items, $at, $value) AS to_json($items[:$at] || [$value::JSON] || $items[$at + 1:]);
CREATE MACRO _pg_jsonb_insert($j, $parent, $step, $value, $after) AS json_set($j, $parent, _pg_inserted(
    json_extract(json_extract($j, $parent), '$[*]')::JSON[],
    greatest(if($step < 0, json_array_length($j, $parent)::BIGINT, 0) + $step + $after::INTEGER, 0), $value
));
CREATE MACRO jsonb_insert($j document, $path texts, $value document) RETURNS jsonb AS _pg_insert($j, $path, $value, false);
CREATE MACRO jsonb_insert($j document, $path texts, $value document, $after) RETURNS jsonb
AS _pg_insert($j, $path, $value, $after);
CREATE MACRO _pg_insert($j, $path, $value, $after) AS if(
    $value IS NOT NULL AND json_type($j, _pg_json_pointer($path[:-2])) = 'ARRAY',
    _pg_jsonb_insert($j, coalesce(nullif(_pg_json_pointer($path[:-2]), ''), '$'), TRY_CAST($path[-1] AS INTEGER), $value, $after),
    _pg_unless(
        $value IS NOT NULL AND json_exists($j, _pg_json_pointer($path)), '22023: cannot replace existing key',
        _pg_jsonb_set($j, $path, $value)
    )
);

-- Aggregates

CREATE MACRO every($x) RETURNS bool AS bool_and($distinct $x) $clauses;
CREATE MACRO sum($x time) RETURNS interval AS to_microseconds((sum($distinct _pg_micros($x)) $clauses)::BIGINT);
CREATE MACRO sum($x interval) AS list_reduce(
    nullif(array_remove(list($distinct $x $order) $clauses, NULL), []), lambda _pg_sum, _pg_next: _pg_sum + _pg_next
);
CREATE MACRO json_agg_strict($x respelled), jsonb_agg_strict($x respelled)
AS _pg_json_strings(array_remove(list($distinct $x $order) $clauses, NULL));
CREATE MACRO json_agg_strict($x) RETURNS json AS to_json(array_remove(list($distinct $x $order) $clauses, NULL));
CREATE MACRO jsonb_agg_strict($x) RETURNS jsonb AS to_json(array_remove(list($distinct $x $order) $clauses, NULL));
CREATE MACRO _pg_intervals($lengths) AS list_transform($lengths, lambda _pg_item: _pg_days_and_hours(0, _pg_item::BIGINT));
CREATE MACRO "percentile_cont asc"($shares array, $x interval) RETURNS intervals
AS _pg_intervals(percentile_cont($shares) WITHIN GROUP (ORDER BY _pg_length($x)::DOUBLE) $clauses);
CREATE MACRO "percentile_cont desc"($shares array, $x interval) RETURNS intervals
AS _pg_intervals(percentile_cont($shares) WITHIN GROUP (ORDER BY _pg_length($x)::DOUBLE DESC) $clauses);
CREATE MACRO "percentile_cont asc"($share, $x interval) RETURNS interval
AS _pg_days_and_hours(0, (quantile_cont(_pg_length($x)::DOUBLE, $share) $clauses)::BIGINT);
CREATE MACRO "percentile_cont desc"($share, $x interval) RETURNS interval
AS _pg_days_and_hours(0, (quantile_cont(_pg_length($x)::DOUBLE, 1 - $share) $clauses)::BIGINT);
CREATE MACRO _pg_before($x, $value) AS coalesce($x < $value, $x IS NOT NULL);
CREATE MACRO _pg_after($x, $value) AS _pg_before($value, $x);
CREATE MACRO "rank asc"($value, $x) RETURNS bigint
AS 1 + count(nullif(_pg_before($x, $value), false)) $clauses;
CREATE MACRO "rank desc"($value, $x) RETURNS bigint
AS 1 + count(nullif(_pg_after($x, $value), false)) $clauses;
CREATE MACRO "dense_rank asc"($value, $x) RETURNS bigint
AS 1 + count(DISTINCT if(_pg_before($x, $value), [$x], NULL)) $clauses;
CREATE MACRO "dense_rank desc"($value, $x) RETURNS bigint
AS 1 + count(DISTINCT if(_pg_after($x, $value), [$x], NULL)) $clauses;
CREATE MACRO "percent_rank asc"($value, $x) RETURNS float
AS coalesce(avg(_pg_before($x, $value)::INTEGER) $clauses, 0);
CREATE MACRO "percent_rank desc"($value, $x) RETURNS float
AS coalesce(avg(_pg_after($x, $value)::INTEGER) $clauses, 0);
CREATE MACRO "cume_dist asc"($value, $x) RETURNS float
AS (1 + count(nullif(_pg_after($x, $value), true)) $clauses) / (1 + count(*) $clauses);
CREATE MACRO "cume_dist desc"($value, $x) RETURNS float
AS (1 + count(nullif(_pg_before($x, $value), true)) $clauses) / (1 + count(*) $clauses);

-- In a select list, as in `(jsonb_each(x)).*`. FROM has definitions of its own.
CREATE MACRO jsonb_each($json) AS unnest(list_transform(
    list_zip(json_keys($json), json_extract($json, '$.*')::JSON[]),
    lambda _pg_pair: {'key': _pg_pair[1], 'value': _pg_pair[2]}
));
CREATE MACRO json_each_text($json), jsonb_each_text($json) AS unnest(list_transform(
    list_zip(json_keys($json), json_extract($json, '$.*')::JSON[]),
    lambda _pg_pair: {'key': _pg_pair[1], 'value': _pg_jsonb_field(_pg_pair[2], '$')}
));
