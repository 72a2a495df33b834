//! Generates statements from DuckDB's functions and clauses and from earlier crashes, which it nests, chains, repeats
//! and splices.

use std::fmt::Write;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::CLIENTS;

/// The output of functions.py, such as `value TYPE; TYPE: name name`.
const FUNCTIONS: &str = include_str!("functions.txt");
/// One statement per line. `-- ` begins a comment, and `{}` stands for any expression.
const KINDS: &str = include_str!("kinds.sql");

/// The most bytes in all parameters of a statement. A body far above the limit is refused before it is sent completely,
/// and the client may only see a closed connection.
const PARAMETERS_BYTES: usize = 32 << 20;

/// A generator of statements. The same seed gives the same statements.
pub(crate) struct Generator {
    random: StdRng,
    functions: Vec<(&'static str, &'static str, Vec<&'static str>)>,
    kinds: Vec<&'static str>,
    /// The next statement of `kinds`. Each is first sent unchanged.
    next: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64, client: usize) -> Self {
        let functions = FUNCTIONS.lines().filter_map(|line| line.split_once(": ")).flat_map(|(form, names)| {
            let (place, types) = form.split_once(' ').unwrap_or((form, ""));
            let types: Vec<&str> = types.split("; ").filter(|kind| !kind.is_empty()).collect();
            names.split(' ').map(move |name| (place, name, types.clone()))
        });
        let kinds = KINDS.lines().filter(|line| !line.is_empty() && !line.starts_with("-- "));
        Self {
            random: StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(client as u64)),
            functions: functions.collect(),
            kinds: kinds.skip(client).step_by(CLIENTS).collect(),
            next: 0,
        }
    }

    /// How many statements come before the first random one.
    pub(crate) fn unchanged(&self) -> usize {
        self.kinds.len()
    }

    /// A statement, and a parameter for each `?` in it.
    pub(crate) fn generate(&mut self) -> (String, Vec<String>) {
        let sql = match self.kinds.get(self.next) {
            Some(kind) => {
                self.next += 1;
                kind.replace("{}", "1")
            }
            None => match self.random.random_range(0..10) {
                0..3 => self.call(),
                3..6 => self.filled(),
                6 => self.chained(),
                7 => self.doubled(),
                _ => self.spliced(),
            },
        };
        let mut left = PARAMETERS_BYTES;
        let mut param = |_| {
            let text = self.text();
            let fits = text.len() <= left;
            left -= if fits { text.len() } else { 0 };
            if fits { text } else { String::new() }
        };
        let params = sql.matches('?').map(&mut param).collect();
        (sql, params)
    }

    fn size(&mut self) -> usize {
        let most = *[3, 10, 30, 60, 200, 2_000, 40_000].choose(&mut self.random).unwrap_or(&3);
        self.random.random_range(1..=most)
    }

    fn one<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of.choose(&mut self.random).copied().unwrap_or_default()
    }

    fn text(&mut self) -> String {
        let piece = self.one(&["a", "%_", "[", "{\"a\":", "é", "(", "%c", "0", "\\", "'"]);
        piece.repeat(self.size())
    }

    /// A call of a function, with mostly extreme arguments of the right types.
    fn call(&mut self) -> String {
        let Some((place, name, types)) = self.functions.choose(&mut self.random).cloned() else { return String::new() };
        let arguments: Vec<String> = types.iter().map(|kind| self.argument(kind)).collect();
        let call = format!("{name}({})", arguments.join(", "));
        match place {
            "table" => format!("SELECT * FROM {call} LIMIT 10"),
            "aggregate" => format!("SELECT {call} FROM load GROUP BY client"),
            "window" => format!("SELECT {call} OVER (ORDER BY id) FROM load LIMIT 10"),
            _ if self.random.random_bool(0.5) => format!("SELECT {call} FROM load LIMIT 10"),
            _ => format!("SELECT {call}"),
        }
    }

    fn argument(&mut self, kind: &str) -> String {
        let choices: &[&str] = match kind {
            "VARCHAR" | "T" | "ANY" | "K" | "V" => {
                &["text", "'x'", "''", "'%d'", "NULL", "repeat('a', 100000)", "'$[*]'"]
            }
            "BOOLEAN" => &["true", "id > 5", "NULL"],
            "DOUBLE" | "FLOAT" => &["1.5", "'nan'::DOUBLE", "'-inf'::DOUBLE", "1e308", "value::DOUBLE"],
            "DATE" => &["DATE '2026-01-01'", "'infinity'::DATE", "DATE '5881580-07-10'"],
            "INTERVAL" => &["INTERVAL 1 DAY", "INTERVAL '178956970 years'", "INTERVAL '-1 microsecond'"],
            "JSON" => &["'{\"a\":[1]}'::JSON", "'[]'::JSON", "text::JSON"],
            "LAMBDA" => &["lambda x: x", "lambda x, y: x + y"],
            "BLOB" | "BIT" => &["'\\xAA'::BLOB", "''::BLOB", "'0101'::BIT"],
            _ if kind.starts_with("TIMESTAMP") => &["TIMESTAMP '2026-01-01'", "now()", "'infinity'::TIMESTAMP"],
            _ if kind.starts_with("TIME") => &["TIME '24:00:00'", "TIME '00:00:00'"],
            _ if kind.ends_with(']') => &["[1, 2]", "['a', NULL]", "[]", "range(1000000)", "[[1]]", "[1.5, 2.5]"],
            _ => &["1", "0", "-1", "9223372036854775807", "-170141183460469231731687303715884105728", "value", "NULL"],
        };
        self.one(choices).to_owned()
    }

    /// An expression, which may be nested many times.
    fn expression(&mut self) -> String {
        const LEAVES: &[&str] =
            &["id", "text", "value", "1", "'a'", "NULL", "[1]", "?", "count(*)", "(SELECT max(id) FROM load)"];
        #[rustfmt::skip]
        const AROUND: &[&str] = &[
            "({})", "abs({})", "nullif({}, 1)", "({} BETWEEN 1 AND 2)", "[{}]", "{'a': {}}", "NOT {}", "- {}",
            "({} || {})", "split_part({}, 'a', 1)", "CASE WHEN {} IS NULL THEN 1 ELSE 2 END",
            "list_transform([{}], lambda x: x)", "(SELECT {})", "{}::VARCHAR", "{}::JSON", "{}::VARIANT",
            "coalesce({}, 1)", "({} + {})", "f({})", "{} IN (1, 2)", "concat({}, text)", "length({})",
            "repeat({}, 10)", "({} LIKE '%a%')",
        ];
        let mut expression = self.one(LEAVES).to_owned();
        let around = self.one(AROUND);
        for _ in 0..self.size() {
            if expression.len() > 100_000 {
                break;
            }
            expression = around.replace("{}", &expression);
        }
        expression
    }

    fn filled(&mut self) -> String {
        let kinds: Vec<&str> = KINDS.lines().filter(|line| line.contains("{}")).collect();
        self.one(&kinds).replace("{}", &self.expression())
    }

    /// A WITH clause in which each step reads the one before.
    fn chained(&mut self) -> String {
        const STEPS: &[&str] = &[
            "SELECT * FROM {}",
            "SELECT *, * FROM {}",
            "SELECT id, count(*) AS n FROM {} GROUP BY id HAVING count(*) > 0",
            "SELECT a.* FROM {} a JOIN {} b USING (id)",
            "SELECT id FROM {} UNION ALL SELECT id FROM {}",
            "SELECT DISTINCT id FROM {} WHERE id IN (SELECT id FROM {}) ORDER BY id LIMIT 10",
            "SELECT id, sum(id) OVER (ORDER BY id) AS w FROM {}",
        ];
        let step = self.one(STEPS);
        let how = self.one(&["AS", "AS MATERIALIZED", "AS NOT MATERIALIZED"]);
        let steps = self.size().min(2_000);
        let mut sql = "WITH c0 AS (SELECT * FROM load LIMIT 10)".to_owned();
        for number in 1..=steps {
            // Writing to a String cannot fail.
            let _ = write!(sql, ", c{number} {how} ({})", step.replace("{}", &format!("c{}", number - 1)));
        }
        format!("{sql} SELECT count(*) FROM c{steps}")
    }

    /// Columns that refer to the previous one, possibly several times.
    fn doubled(&mut self) -> String {
        let step = self.one(&["{} + {}", "{} || {}", "[{}, {}]", "{}"]);
        let mut sql = "SELECT id AS a0".to_owned();
        let columns = self.size().min(2_000);
        for number in 1..=columns {
            let _ = write!(sql, ", {} AS a{number}", step.replace("{}", &format!("a{}", number - 1)));
        }
        format!("{sql} FROM load WHERE a{columns} IS NOT NULL LIMIT 1")
    }

    /// The words of two statements, some of which are repeated many times.
    fn spliced(&mut self) -> String {
        let mut words: Vec<&str> = Vec::new();
        for _ in 0..2 {
            words.extend(self.kinds.choose(&mut self.random).map(|kind| kind.split(' ')).into_iter().flatten());
        }
        for _ in 0..self.random.random_range(0..4) {
            if words.is_empty() {
                break;
            }
            let from = self.random.random_range(0..words.len());
            let piece = words[from..(from + self.random.random_range(1..6)).min(words.len())].to_vec();
            let times = self.size().min(100_000 / piece.len());
            let at = self.random.random_range(0..words.len());
            words.splice(at..at, std::iter::repeat_n(piece, times).flatten());
        }
        let sql = words.join(" ").replace("{}", "1");
        sql.chars().take(1 << 20).collect()
    }
}
