//! Keeps the stored results of materialized views under the protection of the tables that they came from.
//!
//! A view finds its tables by their names. When a name passes to another table, the result's [`Lineage`] goes on pointing
//! to the old one. The next refresh replaces the result, and so ends that.

use std::collections::BTreeSet;

use crate::access::{Privileges, Rights, RowTest, Securable};
use crate::catalog::{Catalog, Definition, MaterializedView, Object, QualifiedName, Storage};
use crate::ids::TableId;
use crate::promql::tables_behind;
use crate::table::{Lineage, Table, is_default};

impl Catalog {
    /// Whether a former source keeps `reader` from some of a stored result, or the view's `owner` from all of it.
    pub fn is_guarded_by_lineage(&self, stored: &Table, owner: &Rights, reader: &Rights) -> bool {
        let guards = |source: &QualifiedName| {
            let on = Securable::relation(source);
            self.access.condition(reader, &on, &[RowTest::SELECT]).is_some()
                || self.access.check_columns(owner, &on, Privileges::SELECT, []).is_err()
        };
        let is_exempt = reader.bypasses_policies || reader.is_admin();
        stored.lineage.as_ref().is_some_and(|it| it.has_lost_policies && !is_exempt || it.sources.iter().any(guards))
    }

    /// Call it after a batch that has vacated names.
    pub(super) fn follow_sources(&mut self, before: &Self) {
        for view in before.materialized_views().filter(|view| view.incremental().is_none()) {
            let (named_before, named) = (before.tables_named_by(view), self.tables_named_by(view));
            for stored in [Storage::Rows, Storage::NextRows].into_iter().filter_map(|it| before.storage(view, it)) {
                let earlier = stored.lineage.clone().unwrap_or_default();
                let mut lineage = Lineage { sources: Vec::new(), ..*earlier };
                for old in before.tables.values() {
                    let name = old.qualified_name();
                    let is_former = earlier.sources.contains(&name);
                    if !is_former && !named_before.contains(&old.id) {
                        continue;
                    }
                    // A table that replaces another in one batch takes over its policies.
                    match self.tables.get(&old.id).or_else(|| self.table_named(&name)) {
                        Some(new) if !is_former && new.qualified_name() == name && named.contains(&new.id) => {}
                        Some(new) => lineage.sources.push(new.qualified_name()),
                        None => {
                            lineage.has_lost_policies |= before.access.acl(&Securable::relation(&name)).has_row_security
                        }
                    }
                }
                let lineage = (!is_default(&lineage)).then(|| Box::new(lineage));
                self.tables.entry(stored.id).and_modify(|stored| stored.lineage = lineage);
            }
        }
    }

    /// The tables that a view may read, also through other views and macros. The catalog cannot parse SQL, so it goes by
    /// words, and errs towards more.
    fn tables_named_by(&self, view: MaterializedView<'_>) -> BTreeSet<TableId> {
        let (mut words, mut unused) = (words_of(view.object), Vec::from_iter(&self.objects));
        while let Some(position) = unused.iter().position(|object| is_among(&object.name, &words)) {
            words.extend(words_of(unused.swap_remove(position)));
        }
        self.tables.values().filter(|table| is_among(&table.qualified_name(), &words)).map(|table| table.id).collect()
    }
}

fn is_among(name: &QualifiedName, known: &BTreeSet<String>) -> bool {
    words(&name.name).chain(words(&name.schema)).all(|word| known.contains(&word))
}

/// Those of its text, and of the schemas in which its names are looked up.
fn words_of(object: &Object) -> BTreeSet<String> {
    let mut all = BTreeSet::from_iter(words("main").chain(words(&object.name.schema)));
    match &object.definition {
        Definition::View(view) => all.extend(words(&view.sql).chain(view.path.iter().flat_map(|schema| words(schema)))),
        Definition::Macro(called) => all.extend(called.overloads.iter().flat_map(|overload| words(&overload.body))),
        Definition::Sequence(_) | Definition::Type { .. } => {}
    }
    let implied = Vec::from_iter(all.iter().flat_map(|word| tables_behind(word)).map(|name| (*name).to_owned()));
    all.extend(implied);
    all
}

/// Each character beyond ASCII counts as a word, since DuckDB takes some of them for spaces.
fn words(text: &str) -> impl Iterator<Item = String> {
    let pieces = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    pieces.chain(text.matches(|it: char| !it.is_ascii())).filter(|word| !word.is_empty()).map(str::to_ascii_lowercase)
}
