//! A table's definition in a partition's log.
//!
//! The compact form has the fields that levels 1 to 7 know. A definition with any other field is [`JSON_FORM`] and the
//! JSON that the catalog has, so a new field needs no new format.

use bytes::{BufMut, BytesMut};

use super::{Column, Distribution, Table, is_default};
use crate::codec::{DecodeError, Reader, Write};
use crate::ids::{SchemaVersion, TableId};

/// Stands where the compact form has the table's id. No table has this one.
const JSON_FORM: u32 = u32::MAX;
/// The partition key's position in the compact form of a table that has none.
const NO_KEY: u32 = u32::MAX;
/// The partition key's position in both forms of a replicated table.
const REPLICATED: usize = u32::MAX as usize - 1;

impl From<Option<usize>> for Distribution {
    fn from(key: Option<usize>) -> Self {
        match key {
            None => Self::Random,
            Some(REPLICATED) => Self::Replicated,
            Some(position) => Self::Hash(position),
        }
    }
}

impl From<Distribution> for Option<usize> {
    fn from(distribution: Distribution) -> Self {
        match distribution {
            Distribution::Random => None,
            Distribution::Replicated => Some(REPLICATED),
            Distribution::Hash(position) => Some(position),
        }
    }
}

impl Column {
    pub(crate) fn is_compact(&self) -> bool {
        let Self {
            name: _,
            kind: _,
            nullable: _,
            default: _,
            id,
            default_expression,
            generated,
            is_always_default,
            comment,
            declared,
        } = self;
        id.is_none()
            && default_expression.is_none()
            && generated.is_none()
            && !is_always_default
            && comment.is_none()
            && is_default(declared)
    }
}

impl Table {
    /// Whether the compact form holds all of the definition.
    pub(super) fn is_compact(&self) -> bool {
        let Self {
            id,
            name: _,
            version: _,
            columns,
            distribution: _,
            schema,
            primary_key,
            checks,
            constraints,
            comment,
            options,
            history,
            renames,
            relaxations,
            time_travel,
            lineage,
        } = self;
        id.0 != JSON_FORM
            && schema.is_main()
            && primary_key.is_empty()
            && checks.is_empty()
            && constraints.is_empty()
            && comment.is_none()
            && options.is_empty()
            && is_default(history)
            && *renames == 0
            && *relaxations == 0
            && time_travel.is_none()
            && lineage.is_none()
            && columns.iter().all(Column::is_compact)
    }

    /// The length of the encoded definition.
    pub(crate) fn definition_bytes(&self) -> usize {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.len()
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        if !self.is_compact() {
            out.put_u32_le(JSON_FORM);
            // Texts, numbers and lists always serialise.
            out.put_bytes_with_length(&serde_json::to_vec(self).unwrap_or_default());
            return;
        }
        out.put_u32_le(self.id.0);
        out.put_bytes_with_length(self.name.as_bytes());
        out.put_u32_le(self.version.0);
        out.put_u32_le(Option::<usize>::from(self.distribution).map_or(NO_KEY, |key| key as u32));
        out.put_u32_le(self.columns.len() as u32);
        for column in &self.columns {
            out.put_bytes_with_length(column.name.as_bytes());
            out.put_bytes_with_length(column.kind.to_string().as_bytes());
            out.put_u8(column.nullable.into());
            out.put_option(column.default.as_deref(), |out, text| out.put_bytes_with_length(text.as_bytes()));
        }
    }

    pub(crate) fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let table: Self = match input.u32("table")? {
            JSON_FORM => serde_json::from_slice(&input.bytes("table definition")?)
                .map_err(|_| DecodeError::Invalid("the table's definition cannot be read"))?,
            id => Self {
                id: TableId(id),
                name: input.text("table name")?,
                version: SchemaVersion(input.u32("schema version")?),
                distribution: Some(input.u32("key column")?)
                    .filter(|key| *key != NO_KEY)
                    .map(|key| key as usize)
                    .into(),
                columns: (0..input.count("columns", 10)?).map(|_| decode_column(input)).collect::<Result<_, _>>()?,
                ..Self::default()
            },
        };
        if table.key().is_some_and(|key| key >= table.columns.len())
            || table.primary_key_positions().len() < table.primary_key.len()
        {
            return Err(DecodeError::Invalid("the key is none of the table's columns"));
        }
        Ok(table)
    }
}

fn decode_column(input: &mut Reader) -> Result<Column, DecodeError> {
    let name = input.text("column name")?;
    let kind = input.text("column type")?.parse().map_err(|_| DecodeError::Invalid("unknown column type"))?;
    let nullable = match input.u8("nullable")? {
        0 => false,
        1 => true,
        other => return Err(DecodeError::Unknown { what: "nullable", value: other.into() }),
    };
    let default = input.option("default", |input| input.text("default"))?;
    Ok(Column { nullable, default, ..Column::new(name, kind) })
}
