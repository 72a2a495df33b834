"""Generates expressions of PostgreSQL from a table of typed forms."""

import random
import re

# Each is used as a constant, and as the value of a column.
VALUES = {
    "int": ["0", "1", "2", "3", "-1", "-2", "7", "12", "-15", "100"],
    "bigint": ["0", "5", "-3", "4000000000"],
    "numeric": ["0.00", "0.50", "1.50", "2.50", "-2.50", "3.14", "-0.07", "1234.56"],
    "float": ["0", "0.5", "2.5", "-3.5", "1", "0.1", "1e-7", "123456.789", "1e20"],
    "text": [
        *["", " ", "a", "b", "ab", "Hello World", " pad ", "a,b,,c", "é€x", "12"],
        *["it's", "a_%", "x\\y", "a\nb", "NULL"],
    ],
    "bool": ["true", "false"],
    "date": ["2024-02-29", "2023-01-31", "2021-01-03", "2000-12-31", "1969-07-20"],
    "time": ["00:00", "12:34:56.789", "23:59:59"],
    "timestamp": ["2024-02-29 13:14:05.25", "2023-12-31 23:59:59.999999", "2001-01-01", "1965-03-31 06:30-5"],
    "timestamptz": ["2024-03-31 01:30+00", "2026-07-01 12:00 BST", "2024-07-04 08:00 PST", "1999-12-31 20:00:00-05:30"],
    "interval": [
        "0",
        "1 day",
        "1 mon",
        "36 hours",
        "P1Y2M3DT4H",
        "-1 days +02:00:00",
        "1.5 months",
        "5.25 s ago",
        "1-2",
    ],
    "ints": ["{}", "{1}", "{1,2,3}", "{3,NULL,1}", "{2,2,-1}"],
    "texts": ["{}", "{a}", "{a,b}", '{b,NULL,"x y",""}', "{a,0}"],
    "jsonb": [
        *["null", "true", "1", "10", "9.5", '"a"', '"x, y: z"', "[]", "{}", "[1,2]", '["a", null, [1]]', '{"a":1}'],
        *['{"b": {"a": 1}, "a": [1, 2]}', '{"ab": null, "b": "é", "b": "a"}', '{"$": 1, "/a": 2}'],
    ],
}
TYPES = {"numeric": "numeric(10,2)", "ints": "int[]", "texts": "text[]"}

# Forms are separated by semicolons. <type> is an expression, and <T> has the type of the whole.
ANY_TYPE = "coalesce(<T>, <T>); CASE WHEN <bool> THEN <T> ELSE <T> END"
ORDERED = "nullif(<T>, <T>); greatest(<T>, <T>); least(<T>, <T>)"
ARITHMETIC = "<T> + <T>; <T> - <int> * <T>; <T> / <T>; <T> / <int>; - <T>; abs(<T>)"
FORMS = {
    "int": f"""{ARITHMETIC}; <int> % <int>; mod(<int>, <int>); <int> & <int>; <int> | <int>; <int> # <int>; <int> >> 1;
        gcd(<int>, <int>); <numeric>::int; <float>::int; <bool>::int; <text>::int; length(<text>); ascii(<text>);
        octet_length(<text>); strpos(<text>, <text>); position(<text> IN <text>); <date> - <date>; (<ints>)[<int>];
        array_length(<ints>, 1); cardinality(<texts>); array_position(<ints>, <int>); array_upper(<ints>, 1);
        jsonb_array_length(<jsonb>); (<jsonb> ->> <key>)::int""",
    "bigint": f"{ARITHMETIC}; <bigint> % <int>; <numeric>::bigint",
    "numeric": f"""{ARITHMETIC}; <numeric> * <numeric>; <numeric> % <numeric>; round(<numeric>); round(<numeric>, <digits>);
        trunc(<numeric>); trunc(<numeric>, <digits>); floor(<numeric>); ceil(<numeric>); sign(<numeric>); 1e2 * <int>;
        div(<numeric>, <numeric>); <int>::numeric; <float>::numeric(20,3); extract(<field> FROM <timestamp>);
        extract(<field> FROM <timestamptz>); extract(<field> FROM <date>); extract(<field> FROM <interval>);
        extract(<field> FROM <time>)""",
    "float": f"""{ARITHMETIC}; round(<float>); trunc(<float>); floor(<float>); ceil(<float>); sign(<float>); sqrt(<float>);
        cbrt(<float>); exp(<int>); ln(<float>); log(<float>); power(<float>, <digits>); <int> ^ <digits>; atan(<float>);
        <numeric>::float; <int>::float; round(<int>); date_part('<field>', <timestamp>)""",
    "text": """<text> || <text>; <text> || <int>; <date> || <text>; <text> || <bool>; lower(<text>); upper(<text>);
        initcap(<text>); reverse(<text>); substr(<text>, <int>); substr(<text>, <int>, <int>); md5(<text>);
        substring(<text> FROM <int> FOR <int>); substring(<text> FROM <regex>); left(<text>, <int>); right(<text>, <int>);
        trim(<text>); ltrim(<text>, <text>); btrim(<text>, <text>); trim(TRAILING <text> FROM <text>); to_hex(<int>);
        lpad(<text>, <digits>, <text>); rpad(<text>, 7, <text>); repeat(<text>, <digits>); replace(<text>, <text>, <text>);
        translate(<text>, <text>, <text>); split_part(<text>, <text>, <int>); concat(<text>, <int>); quote_literal(<text>);
        concat_ws(<text>, <text>, <int>); overlay(<text> PLACING <text> FROM <int>); format('%s-%s', <text>, <int>);
        regexp_replace(<text>, <regex>, '-'); regexp_replace(<text>, <regex>, '', 'g'); <text>::varchar(2); <int>::text;
        <float value>::text; <numeric value>::text; <bool>::text; <date>::text; <time>::text; <timestamp>::text;
        <timestamptz>::text; <interval>::text; <ints>::text; <texts>::text; <jsonb value>::text; (<texts>)[<int>];
        to_char(<timestamp>, 'YYYY-MM-DD HH24:MI:SS Dy IW'); array_to_string(<texts>, ','); jsonb_typeof(<jsonb>);
        <jsonb> ->> <key>; <jsonb> #>> <path>; concat(<bool value>, <interval>, <ints>, <float value>);
        concat_ws('/', <int> < <int>, <timestamptz>, <jsonb value>); format('%s %L', <bool value>, <texts>)""",
    "bool": """NOT <bool>; <bool> AND <bool>; <bool> OR <bool>; <bool> IS NOT TRUE; <text> IS NULL; <int>::bool;
        <int> <compare> <numeric>; <date> <compare> <timestamp>; <int> BETWEEN <int> AND <int>; <int> IN (<int>, <int>);
        <text> NOT IN (<text>, <text>); <int> <compare> ANY (<ints>); <int> <compare> ALL (<ints>); <text> LIKE <text>;
        (<int>, <text>) <compare> (<int>, <text>); <text> ILIKE <like>; <text> NOT LIKE <like>; <text> SIMILAR TO <like>;
        <text> LIKE ANY (<texts>); <text> ~ <regex>; <text> !~* <regex>; starts_with(<text>, <text>); <ints> @> <ints>;
        <texts> <@ <texts>; <ints> && <ints>; <jsonb> @> <jsonb>; <jsonb> <@ <jsonb>; <jsonb> ? <text>; <jsonb> ?| <texts>;
        <jsonb> ?& <texts>; <jsonb> -> <key> IS NULL; <jsonb> = <jsonb>; <jsonb> <compare> to_jsonb(<int>);
        (<int>, <text>) IN ((<int>, <text>), (1, 'a')); (<int>, <bool>) NOT IN ((<int>, <bool>)); (<int>, <date>) IS NULL;
        (<int>, <text>) IS NOT NULL; <jsonb> <compare> '"b"'""",
    "date": "<date> + <int>; <date> - <int>; <timestamp>::date; <timestamptz>::date; make_date(2024, <int>, <int>)",
    "time": "<time> + <interval>; <time> - <interval>; <timestamp>::time",
    "timestamp": """<timestamp> + <interval>; <timestamp> - <interval>; <date> + <interval>; <date> + <time>;
        date_trunc('<unit>', <timestamp>); <timestamptz> AT TIME ZONE <zone>; <date>::timestamp; <timestamptz>::timestamp;
        date_bin('15 minutes', <timestamp>, <timestamp>)""",
    "timestamptz": """<timestamptz> + <interval>; <timestamp> AT TIME ZONE <zone>; date_trunc('<unit>', <timestamptz>);
        to_timestamp(<bigint>); <date>::timestamptz""",
    "interval": """<interval> + <interval>; <interval> - <interval>; - <interval>; <interval> * <int>; <interval> / <int>;
        <interval> * <numeric value>; <timestamp> - <timestamp>; <timestamptz> - <timestamptz>; <time> - <time>;
        age(<timestamp>, <timestamp>); date_trunc('<unit>', <interval>)""",
    "ints": """ARRAY[<int>, <int>]; <ints> || <ints>; <ints> || <int>; array_append(<ints>, <int>); (<ints>)[<int>:<int>];
        array_prepend(<int>, <ints>); array_cat(<ints>, <ints>); array_remove(<ints>, <int>)""",
    "texts": """ARRAY[<text>]; <texts> || <texts>; <texts> || '{z}'; string_to_array(<text>, <text>); <ints>::text[];
        regexp_split_to_array(<text>, <regex>)""",
    "jsonb": """<jsonb> -> <key>; <jsonb> #> <path>; <jsonb> || <jsonb>; <jsonb> - <text>; <jsonb> - <int>;
        <jsonb> - <texts>; <jsonb> #- <path>; to_jsonb(<text>); to_jsonb(<ints>); jsonb_build_object('a', <jsonb>);
        jsonb_build_array(<int>, <text>, <bool>); jsonb_set(<jsonb>, <path>, <jsonb>); jsonb_strip_nulls(<jsonb>);
        to_jsonb(<timestamp>); jsonb_build_object('a', <timestamptz>); jsonb_build_array(<interval>, <date>, <time>)""",
}
UNITS = ["millennium", "century", "decade", "year", "quarter", "month", "week", "day", "hour", "minute", "second"]
WORDS = {
    "compare": ["=", "<>", "<", "<=", ">", ">="],
    "digits": ["0", "1", "3", "(-1)"],
    "unit": UNITS,
    "field": [*UNITS, "milliseconds", "microseconds", "epoch", "dow", "isodow", "doy", "isoyear"],
    "zone": ["'UTC'", "'Europe/Berlin'", "'America/New_York'", "'Asia/Kolkata'"],
    "regex": ["'a'", "'^[a-z]+$'", r"'\s+'", "'(l+)o'", "'a.b'", r"'\d|,'"],
    "like": ["'a%'", "'_'", "'%O%'", r"'a\_%'", "'(a|b)+'", "'.'"],
    "key": ["'a'", "'b'", "'ab'", "'$'", "'/a'", "'0'", "0", "1", "(-1)"],
    "path": ["'{a}'", "'{b,a}'", "'{a,0}'", "'{1}'", "'{c,d}'"],
}


def constant(kind: str, text: str | None) -> str:
    quoted = "NULL" if text is None else "'" + text.replace("'", "''") + "'"
    return f"{quoted}::{TYPES.get(kind, kind)}"


def table(name: str) -> str:
    """The statements for a table with one row, which has a column for each value."""
    cells = [(kind, at, text) for kind, texts in VALUES.items() for at, text in enumerate([None, *texts])]
    columns = ", ".join(f"{kind}_{at} {TYPES.get(kind, kind)}" for kind, at, _ in cells)
    values = ", ".join(constant(kind, text) for kind, _, text in cells)
    return f"CREATE TABLE {name} ({columns}); INSERT INTO {name} VALUES ({values})"


def forms(kind: str) -> list[str]:
    texts = [FORMS[kind], ANY_TYPE]
    ordered = [other for other in VALUES if other != "jsonb"]
    if kind in ordered:
        texts.append(ORDERED)
    if kind == "bool":
        texts += [f"<{it}> <compare> <{it}>; <{it}> IS DISTINCT FROM <{it}>" for it in ordered]
    return [form.strip().replace("<T>", f"<{kind}>") for text in texts for form in text.split(";")]


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.forms = {kind: forms(kind) for kind in VALUES}
        self.all = [form for own in self.forms.values() for form in own]

    def next(self) -> tuple[str, str]:
        """A form, and an expression of it."""
        form = self.random.choice(self.all)
        return form, self.fill(form, 2)

    def fill(self, form: str, depth: int) -> str:
        return re.sub(r"<([a-z]+)( value)?>", lambda found: self.operand(found[1], 0 if found[2] else depth), form)

    def operand(self, kind: str, depth: int) -> str:
        if kind in WORDS:
            return self.random.choice(WORDS[kind])
        if depth > 0 and self.random.random() < 0.3:
            return f"({self.fill(self.random.choice(self.forms[kind]), depth - 1)})"
        at, text = self.random.choice(list(enumerate([None, *VALUES[kind]])))
        if self.random.random() < 0.5:
            return f"{kind}_{at}"
        return f"({text})" if text and kind in ("int", "numeric", "bool") else constant(kind, text)
