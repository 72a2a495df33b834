-- Mergeable sketches for percentiles and distinct counts. docs/internals/sketches.md has their format, which is fixed.
-- Stored views call these macros by name. Workers run them, so their time has to stay that of sorting their input: a
-- slice such as `list[a:b]` in a lambda would make it quadratic. After a join, thousands of rows may share one sketch,
-- and `list_transform` would copy its items for each, outside of `memory_limit`. So only aggregates use that on them.
--
-- `list_transform([value], lambda name: …)[1]` evaluates a value once, whereas DuckDB copies an argument to each use.
-- A macro can have OVER only if it has a single aggregate.

-- The positions in a sorted list, as one list for each run of equal values.
CREATE MACRO raftduck_runs(sorted) AS list_transform([sorted], lambda items: list_transform(
    [list_filter(range(1, len(items) + 1), lambda i: items[i] IS DISTINCT FROM items[i + 1])],
    lambda ends: list_transform(ends, lambda e, i: range(coalesce(ends[i - 1], 0) + 1, e + 1))
)[1])[1];

-- Users can write any STRUCT. One whose lists do not fit each other would shift the counts of those it is merged with.
CREATE MACRO raftduck_kind(sketch) AS CASE
    WHEN sketch['kind'] = 'ddsketch' AND sketch['size'] = 51 AND len(sketch['keys']) BETWEEN 1 AND 10000
        AND len(sketch['counts']) = 16 * len(sketch['keys']) THEN 'ddsketch'
    WHEN sketch['kind'] = 'hyperloglog' AND sketch['size'] <= 262144 AND len(sketch['keys']) BETWEEN 1 AND sketch['size']
        AND len(sketch['counts']) = len(sketch['keys']) THEN 'hyperloglog'
    ELSE 'invalid'
END;

CREATE MACRO percentile_agg(v DOUBLE) AS list_transform(
    list_transform(
        [histogram(list_transform([v], lambda x: CASE
            WHEN x = 0 THEN 0
            WHEN isfinite(x) THEN sign(x) * CAST(floor(51 * ln(abs(x)) + 40000.5) AS INTEGER)
        END)[1])],
        lambda counted: {
            buckets: map_keys(counted),
            counts: CAST(map_values(counted) AS BIGINT[]),
            pages: raftduck_runs(list_transform(map_keys(counted), lambda bucket: bucket >> 4))
        }
    ),
    lambda found: CASE WHEN found['buckets'] IS NOT NULL THEN {
        kind: 'ddsketch',
        size: 51,
        keys: list_transform(found['pages'], lambda page: found['buckets'][page[1]] >> 4),
        counts: flatten(list_transform(found['pages'], lambda page: list_transform(
            [list_transform(page, lambda i: found['buckets'][i] & 15)],
            lambda cells: list_transform(range(16), lambda cell:
                coalesce(found['counts'][page[1] + list_position(cells, CAST(cell AS INTEGER)) - 1], 0))
        )[1]))
    } END
)[1];

-- The search carries the number of values that it still has to pass, and then minus the position that it has found.
-- The factor below 1 keeps a product such as 0.07 * 100 = 7.000000000000001 from being rounded up.
CREATE MACRO raftduck_percentile(fraction, sketch) AS list_transform(
    list_transform(
        [CASE
            WHEN sketch IS NULL OR fraction IS NULL THEN NULL
            WHEN raftduck_kind(sketch) <> 'ddsketch' THEN error('approx_percentile takes a sketch from percentile_agg')
            WHEN fraction NOT BETWEEN 0 AND 1 THEN error('a percentile has to be between 0 and 1')
            ELSE -1 - list_reduce(
                sketch['counts'],
                lambda rest, n, i: CASE WHEN rest < 0 THEN rest WHEN rest <= n THEN -i ELSE rest - n END,
                greatest(1, CAST(ceil(fraction * list_sum(sketch['counts']) * (1 - 1e-15)) AS BIGINT))
            )
        END],
        lambda cell: sketch['keys'][cell // 16 + 1] * 16 + cell % 16
    ),
    lambda bucket: sign(bucket) * least(exp((abs(bucket) - 40000) / 51), 1.7976931348623157e308)
)[1];

CREATE MACRO approx_percentile(fraction, sketch) AS list_transform(
    [{q: CAST(fraction AS DOUBLE), of: sketch}],
    lambda given: raftduck_percentile(given['q'], given['of'])
)[1];

CREATE MACRO approx_percentile_array(fractions, sketch) AS list_transform(
    [{qs: CAST(fractions AS DOUBLE[]), of: sketch}],
    lambda given: CASE
        WHEN given['of'] IS NOT NULL THEN list_transform(given['qs'], lambda q: raftduck_percentile(q, given['of']))
    END
)[1];

CREATE MACRO raftduck_clamp(estimate, low, high) AS
    CASE WHEN estimate <= low THEN low WHEN estimate >= high THEN high ELSE cast_to_type(estimate, low) END;

-- `approx_quantile` in an incremental view. It has the type of DuckDB's, and lies between the least and greatest value.
CREATE MACRO raftduck_quantile(fraction, sketch, low, high) AS cast_to_type(
    list_transform(
        [{v: approx_percentile(fraction, sketch), lo: low, hi: high}],
        lambda found: raftduck_clamp(found['v'], found['lo'], found['hi'])
    )[1],
    list_aggregate([low], 'approx_quantile', fraction)
);

CREATE MACRO raftduck_quantiles(fractions, sketch, low, high) AS cast_to_type(
    list_transform(
        [{vs: approx_percentile_array(fractions, sketch), lo: low, hi: high}],
        lambda found: list_transform(found['vs'], lambda v: raftduck_clamp(v, found['lo'], found['hi']))
    )[1],
    list_aggregate([low], 'approx_quantile', fractions)
);

-- 63 bits. DuckDB's hash of an integer depends on its width, and that of a label on its position in the enum.
CREATE MACRO raftduck_hash(v) AS CAST(CASE
    WHEN v IS NULL THEN NULL
    WHEN regexp_full_match(typeof(v), '(?s)U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|ENUM\(.*\)') THEN hash(CAST(v AS VARCHAR))
    ELSE hash(v)
END >> 1 AS BIGINT);

CREATE MACRO raftduck_registers(buckets) AS CASE
    WHEN buckets BETWEEN 16 AND 262144 THEN 1 << CAST(ceil(log2(buckets)) AS INTEGER)
    ELSE error('hyperloglog takes between 16 and 262144 buckets')
END;

-- Each value becomes 64 times its register, plus its rank. After sorting, a register's last code has its highest rank.
CREATE MACRO hyperloglog(buckets, v) AS list_transform(
    [{m: raftduck_registers(buckets), codes: list_sort(list(DISTINCT list_transform(
        [{m: raftduck_registers(buckets), h: list_transform([v], lambda x: raftduck_hash(x))[1]}],
        lambda one: CAST(one['h'] & (one['m'] - 1) AS INTEGER) * 64
            + least(46, bit_count(xor(one['h'] >> 18, (one['h'] >> 18) - 1)))
    )[1]))}],
    lambda found: list_transform(
        [list_filter(found['codes'], lambda code, i: code >> 6 <> coalesce(found['codes'][i + 1] >> 6, -1))],
        lambda highest: CASE WHEN len(highest) > 0 THEN {
            kind: 'hyperloglog',
            size: found['m'],
            keys: list_transform(highest, lambda code: code >> 6),
            counts: list_transform(highest, lambda code: CAST(code & 63 AS BIGINT))
        } END
    )[1]
)[1];

-- The improved raw estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
CREATE MACRO distinct_count(sketch) AS list_transform([sketch], lambda given: CASE
    WHEN given IS NULL THEN NULL
    WHEN raftduck_kind(given) <> 'hyperloglog' OR list_min(given['counts']) < 1 OR list_max(given['counts']) > 46
        THEN error('distinct_count takes a sketch from hyperloglog')
    ELSE CAST(given['size'] / (2 * ln(2)) / (
        list_sum(list_transform(map_entries(list_histogram(given['counts'])), lambda rank:
            rank['value'] / (CAST(1 AS BIGINT) << rank['key']))) / given['size']
        + list_sum(list_transform(range(26), lambda k:
            pow(1 - len(given['keys']) / given['size'], 1 << k) * greatest(1, (1 << k) // 2)))
    ) AS BIGINT)
END)[1];

-- Merges a list of sketches of one kind. Each of the `groups` has the positions of one key in the joined lists.
CREATE MACRO raftduck_merge(sketches) AS list_transform(
    [{
        keys: flatten(list_transform(sketches, lambda one: one['keys'])),
        counts: flatten(list_transform(sketches, lambda one: one['counts']))
    }],
    lambda joined: list_transform(
        list_transform([list_grade_up(joined['keys'])], lambda places:
            list_transform(raftduck_runs(list_select(joined['keys'], places)), lambda run: list_select(places, run))),
        lambda groups: {
            kind: sketches[1]['kind'],
            size: sketches[1]['size'],
            keys: list_transform(groups, lambda same: joined['keys'][same[1]]),
            counts: CASE sketches[1]['kind']
                WHEN 'ddsketch' THEN flatten(list_transform(groups, lambda same: list_transform(range(16), lambda cell:
                    CAST(list_sum(list_transform(same, lambda i: joined['counts'][i * 16 - 15 + cell])) AS BIGINT))))
                ELSE list_transform(groups, lambda same: list_max(list_select(joined['counts'], same)))
            END
        }
    )[1]
)[1];

CREATE MACRO "rollup"(sketch) AS list_transform(
    [list_filter(
        list(CAST(sketch AS STRUCT(kind VARCHAR, size INTEGER, keys INTEGER[], counts BIGINT[]))),
        lambda one: one IS NOT NULL
    )],
    lambda found: CASE
        WHEN list_contains(list_transform(found, lambda one: raftduck_kind(one)), 'invalid')
            THEN error('rollup takes sketches from percentile_agg or hyperloglog')
        WHEN coalesce(len(found), 0) < 2 THEN found[1]
        WHEN list_unique(list_transform(found, lambda one: (one['kind'], one['size']))) > 1
            THEN error('rollup takes sketches of one kind and size')
        ELSE raftduck_merge(found)
    END
)[1];
