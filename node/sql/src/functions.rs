//! Decides which functions a store may run, which need a query process, and which are forbidden.
//!
//! Neither `memory_limit` nor a timeout stops a single call such as `repeat('a', 1500000000)`. So a store runs only
//! functions whose output is bounded by their input, which are listed, and calls whose output is bounded by constants
//! in the statement (`bounded.rs`). A function that is new in a later version of DuckDB runs in a query process, which
//! the operating system limits.

use crate::ast::{Call, Expr, ExprKind, Visit};

pub(crate) mod bounded;
pub(crate) mod listed;
mod store;

/// The maximum length of a pattern on a store. In the worst case, each byte of the pattern is compared with each byte
/// of the text.
const PATTERN_BYTES: usize = 1 << 10;

/// Where a function may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rule {
    /// On a store, because its output is bounded by its input.
    Store,
    /// Only in a query process.
    Process,
    /// Nowhere, because it can access the state of DuckDB or of the machine.
    Refused,
}

/// Where a scalar, aggregate or window function may run. The name is in lower case.
pub(crate) fn rule(name: &str) -> Rule {
    if store::STORE.binary_search(&name).is_ok() {
        Rule::Store
    } else if REFUSED.contains(&name) || REFUSED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        Rule::Refused
    } else {
        Rule::Process
    }
}

/// Where a call may run. With constants as arguments, stores may run some more functions.
pub(crate) fn rule_of_call(call: &Call) -> Rule {
    match rule(&call.lower_name()) {
        Rule::Process if bounded::growth(call).is_some() || crate::sketches::is_bounded(call) => Rule::Store,
        rule => rule,
    }
}

/// Where a table function may run. The name is in lower case.
pub(crate) fn table_rule(name: &str) -> Rule {
    match name {
        "unnest" | "json_each" | "json_tree" => Rule::Store,
        "range" | "generate_series" | "repeat" | "repeat_row" | "test_all_types" => Rule::Process,
        _ => Rule::Refused,
    }
}

const REFUSED_PREFIXES: &[&str] =
    &["duckdb_", "pragma_", "read_", "parquet_", "pg_", "__internal", "has_", "inet_", "icu_"];

#[rustfmt::skip]
const REFUSED: &[&str] = &[
    "checkpoint", "col_description", "combine", "combine_aggr", "current_connection_id", "current_query",
    "current_query_id", "current_role", "current_setting", "current_transaction_id", "current_user", "currval",
    "finalize", "force_checkpoint", "get_block_size", "getenv", "getvariable", "glob", "in_search_path", "index_key",
    "json_deserialize_sql", "json_execute_serialized_sql", "json_serialize_plan", "json_serialize_sql", "nextval",
    "obj_description", "parse_duckdb_log_message", "query", "query_table", "raftduck_clamp", "raftduck_hash",
    "raftduck_kind", "raftduck_merge", "raftduck_percentile", "raftduck_registers", "raftduck_runs", "session_user",
    "set_config", "setseed", "setval", "shobj_description", "sleep_ms", "sniff_csv", "to_aggregate_state",
    "txid_current", "user", "variant_bytes_to_variant", "write_log",
];

/// Why a function is refused, and for those that read files what to do instead. The name is in lower case.
pub(crate) fn refusal(name: &str) -> String {
    let reads_files = ["read_", "parquet_", "sniff_"].iter().any(|prefix| name.starts_with(prefix)) || name == "glob";
    if reads_files {
        return format!(
            "{name} reads files, which only read_parquet, read_csv and read_json in FROM may do: use one of these, or \
             load the file with `raftduck ingest`"
        );
    }
    format!("function {name} is not available: it reaches beyond the tables, which information_schema lists")
}

/// How many times DuckDB binds each argument of a call. Some functions are macros that use an argument twice.
pub(crate) fn copies(name: &str) -> u64 {
    match name {
        "array_pop_back" | "array_to_string" | "array_to_string_comma_default" | "fmod" | "json_group_array" => 2,
        "json_group_object" | "nullif" | "split_part" | "weighted_avg" | "wavg" => 2,
        "raftduck_quantile" | "raftduck_quantiles" => 2,
        "hyperloglog" => 4,
        _ => 1,
    }
}

/// Whether a function matches a text with a pattern, its second argument. The time can grow with the product of both
/// lengths.
pub(crate) fn matches_pattern(name: &str) -> bool {
    matches!(name, "~~" | "!~~" | "~~*" | "!~~*" | "~~~")
        || matches!(name, "like_escape" | "not_like_escape" | "ilike_escape" | "not_ilike_escape")
}

/// Whether the second argument of a function is a regular expression.
pub(crate) fn matches_regex(name: &str) -> bool {
    matches!(name, "regexp_extract" | "regexp_full_match" | "regexp_matches" | "regexp_replace")
}

/// The factor by which a function can lengthen its argument. It is 1 if the function does not lengthen it, or if
/// another check limits it.
pub(crate) fn growth_factor(name: &str) -> u64 {
    match name {
        "hex" | "to_hex" | "base64" | "to_base64" => 2,
        "url_encode" => 3,
        "to_json" | "json_object" | "json_array" | "json_group_array" | "json_group_object" => 6, // \u0000
        "bin" | "to_binary" => 8,
        "string_split" | "split" | "str_split" | "string_to_array" => 16, // each character becomes a text
        _ => 1,
    }
}

/// Whether a function combines its arguments into one value, which may then contain the same column several times.
pub(crate) fn combines_arguments(name: &str) -> bool {
    matches!(name, "||" | "concat" | "concat_ws" | "list_concat" | "list_cat" | "array_concat" | "array_cat" | "map")
        || matches!(name, "list_value" | "list_pack" | "struct_pack" | "struct_insert" | "row")
        || matches!(name, "json_object" | "json_array")
}

/// Whether a value is at most as long as its text in the statement.
pub(crate) fn is_literal(value: &Expr) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Function(function) => matches!(&*function.call.name, "list_value" | "struct_pack" | "row" | "-"),
        kind => matches!(kind, ExprKind::Constant(_) | ExprKind::Cast(_) | ExprKind::Type(_)),
    })
}

/// Whether the first argument is before the function's name: `column.function()`. Other schemas are refused.
pub(crate) fn is_called_on_column(call: &Call) -> bool {
    !matches!(call.schema.to_ascii_lowercase().as_str(), "" | "main" | "pg_catalog")
}

/// Whether the result of a call may contain texts from its arguments in a list, a STRUCT or a MAP.
pub(crate) fn holds_texts(call: &Call) -> bool {
    let count = call.arguments.len() + usize::from(is_called_on_column(call));
    match call.lower_name().as_str() {
        "list_value" | "list_pack" | "struct_pack" | "struct_insert" | "row" | "map" => true,
        "list" | "array_agg" | "histogram" => true,
        // With a number as a further argument, they return a list of that many values.
        "min" | "max" => count > 1,
        "arg_min" | "argmin" | "min_by" | "arg_max" | "argmax" | "max_by" => count > 2,
        _ => false,
    }
}

/// Whether a function converts its arguments to a single text, including lists and other nested values.
pub(crate) fn converts_to_text(name: &str) -> bool {
    let names = [
        "||",
        "array_to_string",
        "cast_to_type",
        "replace_type",
        "concat",
        "concat_ws",
        "format",
        "group_concat",
        "listagg",
        "printf",
        "string_agg",
    ];
    names.into_iter().any(|one| one.eq_ignore_ascii_case(name))
}

pub(crate) fn is_text_type(node: &Expr) -> bool {
    let names = ["varchar", "text", "string", "char", "bpchar", "nvarchar", "json"];
    node.as_type().is_some_and(|own| names.into_iter().any(|name| name.eq_ignore_ascii_case(&own.name)))
}

/// Whether an expression may read parts of a JSON value. The tree has `->` as a lambda.
pub(crate) fn reads_json(node: &Expr) -> bool {
    let Some(call) = node.as_call() else { return matches!(node.kind, ExprKind::Lambda(_)) };
    matches!(
        call.lower_name().as_str(),
        "->" | "->>"
            | "json_array_length"
            | "json_exists"
            | "json_extract"
            | "json_extract_path"
            | "json_extract_path_text"
            | "json_extract_string"
            | "json_keys"
            | "json_type"
            | "json_value"
    )
}

/// The paths with which an expression reads parts of a JSON value.
pub(crate) fn paths(node: &Expr) -> Vec<&Expr> {
    if let ExprKind::Lambda(lambda) = &node.kind {
        return vec![&lambda.body];
    }
    let Some(call) = node.as_call().filter(|_| reads_json(node)) else { return Vec::new() };
    let is_first_json = !is_called_on_column(call) && !call.names_arguments();
    call.values().skip(usize::from(is_first_json)).collect()
}

/// Whether a path consists of constants and parameters, and no constant in it is a deep path (see [`is_deep_path`]).
pub(crate) fn is_plain_path(path: &Expr) -> bool {
    // The tree has `b->'x'->>'y'` as `b->('x'->>'y')`. If 'x' contains no quotes, the inner expression cannot result in
    // another path.
    let has_texts = |node: &Expr| node.exprs().filter_map(Expr::text).any(|text| text.contains('"'));
    path.exprs().all(|node| match &node.kind {
        ExprKind::Function(function) if function.call.name == "->>" => !has_texts(node),
        ExprKind::Lambda(_) => !has_texts(node),
        ExprKind::Function(function) => matches!(&*function.call.name, "list_value" | "-"),
        ExprKind::Constant(constant) => !is_deep_path(&constant.literal.text),
        kind => matches!(kind, ExprKind::Cast(_) | ExprKind::Type(_) | ExprKind::Parameter(_)),
    })
}

/// Whether a text may be a JSON path that searches at all depths.
pub(crate) fn is_deep_path(text: &str) -> bool {
    text.starts_with('$') && (text.contains("..") || text.contains("**"))
}

/// Whether an argument contains no column and no long text.
pub(crate) fn is_short_pattern(value: &Expr) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Column(_) | ExprKind::Positional(_) | ExprKind::Subquery(_) | ExprKind::Star(_) => false,
        ExprKind::Constant(constant) => constant.literal.text.len() <= PATTERN_BYTES,
        _ => true,
    })
}

/// Whether an argument is a parameter, or a regular expression that is short (see [`is_short_regex`]).
pub(crate) fn is_plain_regex(value: &Expr) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Constant(constant) => is_short_regex(&constant.literal.text),
        kind => matches!(kind, ExprKind::Cast(_) | ExprKind::Type(_) | ExprKind::Parameter(_)),
    })
}

/// Whether a regular expression is short even when its repetitions are written out, as RE2 does with `a{1000}`.
pub(crate) fn is_short_regex(pattern: &str) -> bool {
    let (mut length, mut before) = (0_u64, "");
    for (place, part) in pattern.split('{').enumerate() {
        let times = part.split('}').next().filter(|_| place > 0).and_then(bounded::sum_of_numbers).unwrap_or(0);
        // A group may contain everything before its end.
        length = if before.ends_with([')', '}']) { length * times.max(1) } else { length + times };
        length += part.len() as u64;
        if length > PATTERN_BYTES as u64 {
            return false;
        }
        before = part;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_sorted_without_doubles() {
        assert!(store::STORE.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn unbounded_functions_need_a_process() {
        let names = "repeat range generate_series printf lpad rpad format list_resize array_resize bar array_to_string \
                     replace regexp_replace bitstring bitstring_agg to_base list_reduce list_transform reduce \
                     list_aggregate list_aggr reservoir_quantile approx_top_k levenshtein overlay array_transform \
                     list_zip set_bit equi_width_bins json_contains";
        for name in names.split_whitespace() {
            assert_eq!(rule(name), Rule::Process, "{name}");
        }
    }

    #[test]
    fn all_names_of_a_function_have_the_same_rules() {
        for names in [
            "char_length character_length length len",
            "string_split split str_split string_to_array",
            "list_concat list_cat array_concat array_cat",
            "list_value list_pack",
            "bin to_binary",
            "<=> list_cosine_distance",
            "<-> list_distance",
            "list_inner_product list_dot_product",
        ] {
            let judged: Vec<_> =
                names.split(' ').map(|name| (rule(name), growth_factor(name), combines_arguments(name))).collect();
            assert!(judged.iter().all(|one| *one == judged[0] && one.0 == Rule::Store), "{names}");
        }
    }

    #[test]
    fn a_regular_expression_is_long_if_it_repeats_much() {
        for (pattern, expected) in [
            (r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", true),
            (r"^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d{1,9})?Z$", true),
            ("a.{0,500}b", true),
            ("a{600}b{600}", false),
            ("(a?){1000}", false),
            ("(a{10}){100}", false),
        ] {
            assert_eq!(is_short_regex(pattern), expected, "{pattern}");
        }
    }

    #[test]
    fn functions_that_access_the_engine_are_refused() {
        for name in ["getenv", "current_setting", "duckdb_settings", "pragma_version", "query", "read_text", "pg_sleep"]
        {
            assert_eq!(rule(name), Rule::Refused, "{name}");
            assert_eq!(table_rule(name), Rule::Refused, "{name}");
        }
        assert_eq!(table_rule("a_function_of_tomorrow"), Rule::Refused);
    }

    #[test]
    fn who_wants_to_read_a_file_is_told_how_to_load_it() {
        for name in ["read_csv", "read_parquet", "parquet_scan", "glob"] {
            assert!(refusal(name).contains("raftduck ingest"), "{name}");
        }
        assert!(!refusal("getenv").contains("raftduck ingest"));
    }

    #[test]
    fn no_function_is_both_allowed_and_refused() {
        for name in store::STORE {
            let refused = REFUSED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && *name != "pg_typeof";
            assert!(!REFUSED.contains(name) && !refused, "{name}");
        }
    }
}
