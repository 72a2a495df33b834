//! FROM clauses of random statements.

use std::fmt;

use rand::seq::IndexedRandom;

use super::generator::Generator;
use super::queries::Query;

/// The kinds of values that are grouped, sorted and joined by.
pub(crate) const GROUPABLE: &str = "intds";

/// Relations that are no tables, with the names and kinds of their columns.
#[rustfmt::skip]
const OTHERS: &[(&str, &[(&str, char)])] = &[
    ("range(25)", &[("x", 'i')]),
    ("(VALUES (1, 'new'), (5, NULL), (5, 'odd'))", &[("x", 'i'), ("y", 't')]),
    ("generate_series(TIMESTAMP '2024-01-01', TIMESTAMP '2024-02-12', INTERVAL 1 DAY)", &[("x", 's')]),
    (
        "(PIVOT (SELECT customer, kind, seq FROM event) ON kind IN ('new', 'old') USING sum(seq) GROUP BY customer)",
        &[("customer", 'i'), ("new", 'i'), ("old", 'i')],
    ),
    (
        "(PIVOT (SELECT id, part % 3 AS rest, line FROM item) ON rest IN (1 AS one, NULL AS other) USING count(DISTINCT line))",
        &[("id", 'i'), ("one", 'i'), ("other", 'i')],
    ),
    (
        "(SELECT id, o.id AS ordered, line FROM orders o FULL JOIN item USING (id))",
        &[("id", 'i'), ("ordered", 'i'), ("line", 'i')],
    ),
];

#[rustfmt::skip]
const JOINS: &[&str] = &[
    "JOIN", "JOIN", "JOIN", "JOIN", "JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN",
    "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "FULL JOIN", "SEMI JOIN", "ANTI JOIN",
];

/// A relation in a FROM clause, or one that can be used there.
#[derive(Clone)]
pub(crate) struct Relation {
    pub alias: String,
    /// The names and kinds of the columns, at least one.
    pub columns: Vec<(String, char)>,
    /// The names of columns that together are different in each row. Empty if there are none.
    pub unique: Vec<String>,
    /// Whether `*` selects only these columns.
    pub is_whole: bool,
}

impl Relation {
    pub(crate) fn new<'c>(alias: &str, columns: impl Iterator<Item = (&'c str, char)>, unique: &str) -> Self {
        let columns = columns.map(|(name, kind)| (name.to_owned(), kind)).collect();
        let unique = unique.split_whitespace().map(str::to_owned).collect();
        Self { alias: alias.to_owned(), columns, unique, is_whole: true }
    }

    /// Renames the columns, and returns their new names as a list.
    fn rename(&mut self) -> String {
        let new = |place: usize| format!("c{place}");
        for unique in &mut self.unique {
            *unique = new(self.columns.iter().position(|(name, _)| name == unique).unwrap());
        }
        self.columns.iter_mut().enumerate().for_each(|(place, (name, _))| *name = new(place));
        (0..self.columns.len()).map(new).collect::<Vec<_>>().join(", ")
    }
}

impl From<Query> for Relation {
    fn from(Query { columns, unique, .. }: Query) -> Self {
        Self { alias: String::new(), columns, unique, is_whole: true }
    }
}

/// All columns of some relations: the relation, the column's name and its kind.
pub(crate) fn all(relations: &[Relation]) -> impl Iterator<Item = (&Relation, &str, char)> {
    relations
        .iter()
        .flat_map(|relation| relation.columns.iter().map(move |(name, kind)| (relation, name.as_str(), *kind)))
}

/// The columns that can be used without the name of their relation.
pub(crate) fn unambiguous(relations: &[Relation]) -> Vec<(String, char)> {
    let times = |name: &str| all(relations).filter(|(_, other, _)| *other == name).count();
    let columns = all(relations).filter(|(_, name, _)| times(name) == 1);
    columns.map(|(_, name, kind)| (name.to_owned(), kind)).collect()
}

/// References to columns that together are different in each of the joined rows. Empty if there are none.
pub(crate) fn unique(relations: &[Relation]) -> String {
    if relations.iter().any(|relation| relation.unique.is_empty()) {
        return String::new();
    }
    let mut columns = Vec::new();
    for relation in relations {
        columns.extend(relation.unique.iter().map(|name| format!("{}.{name}", relation.alias)));
    }
    columns.join(", ")
}

/// A FROM clause, and conditions for its rows.
pub(crate) struct Sources {
    text: String,
    /// The relations that the rest of the query can use.
    pub relations: Vec<Relation>,
    pub conditions: Vec<String>,
    /// All aliases in the clause.
    aliases: Vec<String>,
}

impl fmt::Display for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let and = if self.conditions.is_empty() { "" } else { " WHERE " };
        write!(f, "FROM {}{and}{}", self.text, self.conditions.join(" AND "))
    }
}

impl Generator {
    pub(crate) fn sources(&mut self, joins: usize) -> Sources {
        let mut aliases = Vec::new();
        let (text, first) = self.relation(&mut aliases);
        let mut from = Sources { text, relations: vec![first], conditions: Vec::new(), aliases };
        for number in 1..=joins {
            self.join(&mut from, number == joins);
        }
        let lists = all(&from.relations).filter(|(_, _, kind)| *kind == 'l');
        let lists: Vec<String> = lists.map(|(relation, name, _)| format!("{}.{name}", relation.alias)).collect();
        if !lists.is_empty() && self.chance(5) {
            from.text = format!("{}, unnest({}) AS u(tag)", from.text, self.one(&lists));
            from.relations.push(Relation::new("u", std::iter::once(("tag", 't')), ""));
        }
        if self.left > 0 && self.chance(8) {
            let around = std::mem::replace(&mut self.scopes, vec![from.relations.clone()]);
            let rows = self.subquery();
            let (found, word) = (self.aggregate('i'), self.aggregate('t'));
            self.scopes = around;
            from.text = format!("{}, LATERAL (SELECT {found}, {word} {rows}) AS l(found, word)", from.text);
            from.relations.push(Relation::new("l", [("found", 'i'), ("word", 't')].into_iter(), ""));
        }
        from
    }

    /// A relation for a FROM clause with these aliases: its text, and what is visible of it.
    fn relation(&mut self, aliases: &mut Vec<String>) -> (String, Relation) {
        let mut needs_names = self.chance(5);
        let (mut text, mut relation): (String, Relation) = if self.left > 0 && self.chance(25) {
            self.left -= 1;
            let around = (std::mem::take(&mut self.scopes), self.groups.take());
            let query = self.query(true, None);
            (self.scopes, self.groups) = around;
            (format!("({})", query.sql), query.into())
        } else if self.chance(5) {
            needs_names = true;
            let (text, columns) = self.one(OTHERS);
            (text.to_owned(), Relation::new("", columns.iter().copied(), ""))
        } else {
            let table = self.tables.choose(&mut self.random).unwrap().clone();
            (table.alias.clone(), table)
        };
        if relation.alias.is_empty() || aliases.contains(&relation.alias) || self.chance(50) {
            let mut free = vec!["a", "b", "c", "o", "\"T 1\"", "part"];
            free.retain(|name| aliases.iter().all(|alias| alias != name));
            relation.alias = self.one(&free).to_owned();
            text = format!("{text}{}{}", self.one(&[" AS ", " "]), relation.alias);
            if needs_names {
                text = format!("{text}({})", relation.rename());
            }
        }
        if self.chance(1) {
            text += " TABLESAMPLE 100 PERCENT";
        }
        aliases.push(relation.alias.clone());
        (text, relation)
    }

    fn join(&mut self, from: &mut Sources, is_last: bool) {
        let (other, mut right) = self.relation(&mut from.aliases);
        let mut common = unambiguous(&from.relations);
        common.retain(|column| GROUPABLE.contains(column.1) && right.columns.contains(column));
        let is_shared = |name: &str| all(&from.relations).any(|(_, other, _)| other == name);
        let shared = right.columns.iter().filter(|(name, _)| is_shared(name)).count();
        let may_be_natural =
            !common.is_empty() && common.len() == shared && from.relations.iter().all(|relation| relation.is_whole);
        let (equal, how) = (self.equality(&from.relations, std::slice::from_ref(&right)), self.one(JOINS));
        let joined = match (self.below(100), equal) {
            (0..2, _) | (_, None) => format!(" CROSS JOIN {other}"),
            // A JOIN after the comma would not see the relations before it.
            (2..22, Some(equal)) if is_last => {
                from.conditions.push(equal);
                format!(", {other}")
            }
            (22..28, Some(equal)) => self.asof_join(&from.relations, &other, &mut right, &equal),
            (28..34, Some(_)) if may_be_natural => {
                format!(" NATURAL {} {other}", self.one(&["JOIN", "LEFT JOIN"]))
            }
            (34..50, Some(_)) if !common.is_empty() => format!(" {how} {other} USING ({})", self.one(&common).0),
            (_, Some(equal)) => format!(" {how} {other} ON {equal}{}", self.more_of_on(&from.relations, &right)),
        };
        from.text += &joined;
        if !joined.starts_with(" SEMI") && !joined.starts_with(" ANTI") {
            from.relations.push(right);
        }
    }

    /// Mostly nothing, or a further condition for a join.
    fn more_of_on(&mut self, left: &[Relation], right: &Relation) -> String {
        if !self.chance(25) {
            return String::new();
        }
        self.scopes.push(left.iter().chain([right]).cloned().collect());
        let queries = std::mem::take(&mut self.left);
        let condition = self.condition(0);
        self.left = queries;
        self.scopes.pop();
        format!(" AND {condition}")
    }

    fn asof_join(&mut self, left: &[Relation], other: &str, right: &mut Relation, equal: &str) -> String {
        let mut pairs = Vec::new();
        for (relation, name, kind) in all(left) {
            let near = right.columns.iter().filter(|(_, of)| kind == *of && "ids".contains(kind));
            pairs.extend(
                near.map(|(with, _)| (format!("{}.{name} >= {}.{with}", relation.alias, right.alias), with.clone())),
            );
        }
        let Some((nearest, with)) = pairs.choose(&mut self.random).cloned() else {
            return format!(" JOIN {other} ON {equal}");
        };
        // Any of several rows that are equally near may be found, and only these columns are equal in all of them.
        right.columns.retain(|(name, _)| *name == with || equal.ends_with(&format!(".{name}")));
        right.unique.clear();
        right.is_whole = false;
        format!(" ASOF {} {other} ON {equal} AND {nearest}", self.one(&["JOIN", "LEFT JOIN"]))
    }

    /// A condition that joins relations, mostly by columns with the same name or by partition keys.
    pub(crate) fn equality(&mut self, left: &[Relation], right: &[Relation]) -> Option<String> {
        let mut pairs = Vec::new();
        for (one, name, kind) in all(left) {
            for (other, with, of) in all(right) {
                let are_keys = one.columns[0].0 == name && other.columns[0].0 == with;
                let weight = match (kind, of) {
                    _ if kind == of && GROUPABLE.contains(kind) => {
                        1 + 9 * usize::from(name == with) + 9 * usize::from(are_keys)
                    }
                    ('d', 's') | ('s', 'd') | ('i', 'n') | ('f', 'i') => 1,
                    _ => 0,
                };
                let pair = [(format!("{}.{name}", one.alias), kind), (format!("{}.{with}", other.alias), of)];
                pairs.extend(std::iter::repeat_n(pair, weight));
            }
        }
        let [one, other] = pairs.choose(&mut self.random).cloned()?.map(|(column, kind)| self.join_key(column, kind));
        Some(format!("{one} = {other}"))
    }

    /// Mostly the column itself. Some of the expressions have a value for NULL.
    fn join_key(&mut self, column: String, kind: char) -> String {
        match (kind, self.below(16)) {
            ('i', 0) => format!("({column} + 1)"),
            ('i', 1) => format!("coalesce({column}, 2)"),
            ('t', 0) => format!("lower({column})"),
            ('t', 1) => format!("coalesce({column}, '')"),
            ('s', 0..4) => format!("CAST({column} AS DATE)"),
            _ => column,
        }
    }
}
