//! What a client keeps on the server: prepared statements and portals.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pgwire::api::Type;
use raftduck_control::Param;
use raftduck_model::limits;
use raftduck_postgres_codec::command::Command;
use raftduck_postgres_codec::parameter::Parameter;
use raftduck_postgres_codec::types::Column;

use crate::backend::Query;
use crate::cursor::Cursor;
use crate::dialect::has_word;
use crate::error::{Error, Result, sqlstate};
use crate::memory::{Memory, Reservation};

/// The most prepared statements of a connection. Drivers cache some hundred.
const STATEMENTS: usize = 4_096;
/// The most portals and cursors of a connection.
const PORTALS: usize = 64;

pub(super) struct Prepared {
    /// The text as the client sent it.
    pub sql: String,
    pub command: Command<Query>,
    /// Where the core's statement is in `sql`, unless it was generated.
    pub offset: Option<usize>,
    /// One entry for each parameter.
    pub declared: Vec<Option<Type>>,
    /// Known once the statement was described, or if the client has declared all types.
    pub parameters: Mutex<Option<Arc<[Parameter]>>>,
    /// The columns as they were last described. Clients decode later results by them.
    pub described: Mutex<Option<Described>>,
    pub bytes: usize,
    pub _memory: Reservation,
}

pub(super) struct Described {
    columns: Vec<Column>,
    /// The last version of the catalog for which they were right.
    catalog_version: u64,
}

impl Prepared {
    pub(super) fn remember_columns(&self, columns: &[Column], catalog_version: u64) {
        *self.described.lock() = Some(Described { columns: columns.to_vec(), catalog_version });
    }

    pub(super) fn may_have_other_columns(&self, catalog_version: u64) -> bool {
        self.described.lock().as_ref().is_some_and(|described| described.catalog_version != catalog_version)
    }

    /// Gives the columns of a result the types that the client expects. `version` is the catalog's from before the
    /// statement's start. Files and the search path change columns without a new version.
    pub(super) fn conform(&self, columns: &mut [Column], version: u64) -> Result<()> {
        let Some(Described { columns: described, catalog_version }) = &mut *self.described.lock() else {
            return Ok(());
        };
        // The values of parameters can change the type of a number, or give one to what was described as text.
        let is_number = |ty: &Type| matches!(*ty, Type::INT2 | Type::INT4 | Type::INT8 | Type::NUMERIC | Type::FLOAT8);
        let has_parameters = !self.declared.is_empty();
        // A PIVOT may name columns after them, which were described as NULL. One FETCH may serve several cursors.
        let may_differ = |name: &str| {
            has_parameters && name.contains("NULL") && has_word(&self.sql, "pivot")
                || matches!(self.command, Command::Local(_))
        };
        let fits = |(column, Column { name, ty, .. }): (&Column, &Column)| {
            let converts = has_parameters && (*ty == Type::TEXT || is_number(ty) && is_number(&column.ty));
            (column.ty == *ty || converts) && (column.name == *name || may_differ(name))
        };
        if columns.len() != described.len() || !columns.iter().zip(&*described).all(fits) {
            return Err(Error::result_type_changed());
        }
        columns.iter_mut().zip(described).for_each(|(column, described)| column.ty = described.ty.clone());
        *catalog_version = version;
        Ok(())
    }
}

/// A statement with values for its parameters.
pub(super) struct Portal {
    pub prepared: Arc<Prepared>,
    pub state: State,
    /// The format codes of the result. `None` in a simple query.
    pub formats: Option<Vec<i16>>,
    /// Whether it outlives its transaction.
    pub is_held: bool,
    /// The size of its parameters.
    pub bytes: usize,
    _memory: Reservation,
}

pub(super) enum State {
    Bound(Vec<Param>),
    Open(Cursor),
    /// It has run, and its command tag is still to be sent.
    Done(String),
}

impl Portal {
    pub(super) fn new(
        prepared: Arc<Prepared>,
        params: Vec<Param>,
        formats: Option<Vec<i16>>,
        memory: &Memory,
    ) -> Result<Self> {
        let bytes = params.iter().map(|param| size_of::<Param>() + param.text.as_ref().map_or(0, String::len)).sum();
        Ok(Self {
            prepared,
            state: State::Bound(params),
            formats,
            is_held: false,
            bytes,
            _memory: memory.reserve(bytes)?,
        })
    }

    /// Whether starting it would cancel or terminate sessions.
    pub(super) fn would_signal(&self) -> bool {
        let (Command::Query(query, _), State::Bound(_)) = (&self.prepared.command, &self.state) else { return false };
        query.translation.effects.iter().flatten().any(|effect| effect.is_signal())
    }
}

/// A bounded set of statements or portals. The empty name is that of the unnamed one.
pub(super) struct Named<T> {
    items: HashMap<String, T>,
    noun: &'static str,
    limit: usize,
    unknown: &'static str,
    duplicate: &'static str,
}

impl Named<Arc<Prepared>> {
    pub(super) fn statements() -> Self {
        let (unknown, duplicate) = (sqlstate::INVALID_SQL_STATEMENT_NAME, sqlstate::DUPLICATE_PREPARED_STATEMENT);
        Self { items: HashMap::new(), noun: "prepared statement", limit: STATEMENTS, unknown, duplicate }
    }
}

impl Named<Portal> {
    pub(super) fn portals() -> Self {
        let (unknown, duplicate) = (sqlstate::INVALID_CURSOR_NAME, sqlstate::DUPLICATE_CURSOR);
        Self { items: HashMap::new(), noun: "cursor", limit: PORTALS, unknown, duplicate }
    }
}

impl<T> Named<T> {
    pub(super) fn insert(&mut self, name: &str, item: T) -> Result<()> {
        let Self { noun, limit, .. } = *self;
        if name.len() > limits::NAME_BYTES {
            return Err(Error::limit(format!("the name of a {noun} has at most {} bytes", limits::NAME_BYTES)));
        }
        if !name.is_empty() && self.items.contains_key(name) {
            return Err(Error::new(self.duplicate, format!("{noun} \"{name}\" already exists")));
        }
        if !name.is_empty() && self.items.len() - usize::from(self.items.contains_key("")) >= limit {
            return Err(Error::limit(format!("a connection has at most {limit} {noun}s: close some")));
        }
        self.items.insert(name.to_owned(), item);
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Result<&T> {
        self.items.get(name).ok_or_else(|| self.not_found(name))
    }

    pub(super) fn take(&mut self, name: &str) -> Result<T> {
        self.items.remove(name).ok_or_else(|| self.not_found(name))
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.items.remove(name);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.items.retain(|_, item| keep(item));
    }

    pub(super) fn clear(&mut self) {
        self.items.clear();
    }

    fn not_found(&self, name: &str) -> Error {
        Error::new(self.unknown, format!("{} \"{name}\" does not exist", self.noun))
    }
}
