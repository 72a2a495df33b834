//! The types of expressions, as far as the choice of a macro needs them.

use raftduck_model::Column;

/// One of the names in [`NAMES`], `array`, `texts` and `ints` for arrays of those, `row`, or one of the constants below.
pub(super) type Kind = &'static str;

pub(super) const UNKNOWN: Kind = "unknown";
/// A constant in quotes, a parameter or NULL, which get their types from their places.
pub(super) const QUOTED: Kind = "quoted";

/// Each kind, after those that it can hold, with the names of its types.
const NAMES: [(Kind, &str); 14] = [
    ("int", "int integer int2 int4 smallint tinyint"),
    ("bigint", "bigint int8"),
    ("numeric", "numeric decimal hugeint"),
    ("float", "float float4 float8 real double"),
    ("date", "date"),
    ("timestamp", "timestamp"),
    ("timestamptz", "timestamptz"),
    ("time", "time"),
    ("interval", "interval"),
    ("bool", "bool boolean"),
    ("text", "text varchar bpchar name character"),
    ("bytea", "bytea blob"),
    ("json", "json"),
    ("jsonb", "jsonb"),
];
/// Further names that a macro's parameter may have for its type.
const FAMILIES: [(&str, &[Kind]); 6] = [
    ("text", &[QUOTED]),
    ("array", &["texts", "ints"]),
    ("integer", &["int", "bigint"]),
    ("exact", &["int", "bigint", "numeric"]),
    ("moment", &["date", "timestamp", "timestamptz"]),
    ("document", &["json", "jsonb"]),
];

pub(super) fn is(given: Kind, wanted: &str) -> bool {
    given == wanted || FAMILIES.iter().any(|(family, members)| *family == wanted && members.contains(&given))
}

/// The kind of a type, which may have a modifier or dimensions.
pub(super) fn of_type(name: &str) -> Kind {
    let name = name.to_ascii_lowercase().replace(" with time zone", "tz");
    let word = name.split([' ', '(', '[']).next().unwrap_or_default();
    let kind =
        NAMES.iter().find(|(_, names)| names.split(' ').any(|known| known == word)).map_or(UNKNOWN, |found| found.0);
    if name.ends_with(']') { array_of(kind) } else { kind }
}

pub(super) fn array_of(element: Kind) -> Kind {
    if is(element, "text") {
        "texts"
    } else if element == "int" {
        "ints"
    } else {
        "array"
    }
}

pub(super) fn of_column(column: &Column) -> Kind {
    of_type(&column.declared_type())
}

/// The kind that holds values of all of these.
pub(super) fn common(kinds: impl IntoIterator<Item = Kind>) -> Kind {
    let width = |kind: &Kind| NAMES.iter().position(|(known, _)| known == kind).unwrap_or(NAMES.len());
    kinds.into_iter().filter(|kind| *kind != QUOTED).max_by_key(width).unwrap_or(QUOTED)
}
