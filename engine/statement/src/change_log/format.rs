//! The format of the change log. A change is a sequence of values in their stored encoding, the first of which gives
//! its kind. A transaction logs a description of each table before changing it, so decoding needs no historical
//! catalogs.

use redoubt_access::value::{ValueReader, encode};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// A value that can be encoded in the change log. Field order is part of the volume's on-disk format.
pub trait ChangeEncoding: Sized {
    /// Appends the encoded value to `out`.
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()>;
    /// Decodes a value from `from`.
    fn read(from: &mut ValueReader<'_>) -> PgResult<Self>;
}

macro_rules! logged_as {
    ($($type:ty: $variant:ident),*) => {$(
        impl ChangeEncoding for $type {
            fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
                encode(&Datum::$variant(self.clone()), out)
            }

            fn read(from: &mut ValueReader<'_>) -> PgResult<Self> {
                if let Datum::$variant(value) = from.read()? { Ok(value) } else { Err(corrupt_change_error()) }
            }
        }
    )*};
}
logged_as!(bool: Bool, u8: Char, i32: Int4, Oid: Oid, Arc<str>: Text, Arc<[u8]>: Bytea);

macro_rules! logged_structs {
    ($($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        impl ChangeEncoding for $name {
            fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
                $(self.$field.write(out)?;)*
                Ok(())
            }

            fn read(from: &mut ValueReader<'_>) -> PgResult<Self> {
                Ok(Self { $($field: ChangeEncoding::read(from)?,)* })
            }
        }
    )*};
}

/// The name of the output plugin `wal2json`, which needs [`ColumnDetails`].
pub const WAL2JSON_PLUGIN: &str = "wal2json";
/// The name of the output plugin `test_decoding`. Like `wal2json`, it also outputs changes to materialized views.
pub const TEST_DECODING_PLUGIN: &str = "test_decoding";

/// The kinds of change in the change log. The kind is the first value of each encoded change.
pub mod kind {
    /// The change kind of a table description: a [`Description`](super::Description) follows. If the database has a
    /// slot that uses [`WAL2JSON_PLUGIN`](super::WAL2JSON_PLUGIN), a list of [`ColumnDetails`](super::ColumnDetails)
    /// follows that.
    pub const TABLE_DESCRIPTION_KIND: u8 = b'R';
    /// The change kind of an insert, update or delete: a [`RowChange`](super::RowChange) follows.
    pub const ROW: u8 = b'W';
    /// The change kind of a TRUNCATE: a [`Truncation`](super::Truncation) follows.
    pub const TRUNCATION: u8 = b'T';
    /// The change kind of a logical decoding message: a [`Message`](super::Message) follows.
    pub const MESSAGE: u8 = b'M';
    /// The change kind that marks a change as made by a replication origin. It is followed by the OID of the origin or
    /// subscription, and then by the change itself, which starts with its own kind.
    pub const REPLICATION_ORIGIN: u8 = b'G';
    /// The tag with which volume formats up to 4 marked a change as coming from a replication origin. Unlike
    /// `REPLICATION_ORIGIN`, it is not followed by an OID.
    pub const LEGACY_ORIGIN: u8 = b'O';
}

logged_structs! {
    /// The description of a table at the time it was changed.
    Description {
        /// The table itself, followed by those of its partition ancestors under whose names its changes are published.
        tables: Vec<Table>,
        /// The publications that include the table.
        publications: Vec<Membership>,
    }

    /// A table's name and columns.
    Table {
        /// The table's OID.
        oid: Oid,
        /// The schema name.
        schema: Arc<str>,
        /// The table name.
        name: Arc<str>,
        /// The table's replica identity setting (`pg_class.relreplident`).
        identity: u8,
        /// The columns, excluding dropped ones.
        columns: Vec<Column>,
    }

    /// A column of a described table.
    Column {
        /// The column name.
        name: Arc<str>,
        /// The column's type.
        type_oid: Oid,
        /// The type's modifier.
        typmod: i32,
        /// The column's collation.
        collation: Oid,
        /// Whether the column is part of the replica identity.
        is_key: bool,
        /// Whether this is a generated column.
        is_generated: bool,
        /// The names of the column's type, if it is not built in. Values of such types are logged as text.
        user_type: Option<UserType>,
    }

    /// The names of a user-defined type, which may have been altered or dropped by the time its values are decoded.
    UserType {
        /// The type's name as `format_type` prints it.
        shown: Arc<str>,
        /// The schema of the type, or of a domain's base type.
        schema: Arc<str>,
        /// The name of the type, or of a domain's base type.
        name: Arc<str>,
    }

    /// Additional information about a column of the described table.
    ColumnDetails {
        /// The column's attribute number (`pg_attribute.attnum`).
        position: i32,
        /// Whether the column may be NULL.
        is_nullable: bool,
        /// Whether the column is part of the primary key.
        is_primary: bool,
        /// The column's default, as SQL.
        default: Option<Arc<str>>,
        /// The column's declared type.
        own_type: TypeNames,
        /// If the declared type is a domain, its immediate base type.
        base_type: Option<TypeNames>,
    }

    /// A type's names at the time of the change.
    TypeNames {
        /// The type's OID.
        oid: Oid,
        /// The OID of the type's schema.
        namespace: Oid,
        /// The type's unqualified name (`pg_type.typname`).
        name: Arc<str>,
        /// The type's name with its modifier, as it is printed when the type's schema is in the search path.
        visible: Arc<str>,
        /// The type's schema-qualified name with its modifier, for a search path that does not include the type's
        /// schema.
        qualified: Arc<str>,
    }

    /// How a publication includes a table: the published actions, rows and columns.
    Membership {
        /// The publication's name.
        publication: Arc<str>,
        /// The kinds of change that are published, as letters: I (INSERT), U (UPDATE), D (DELETE) and T (TRUNCATE).
        actions: Arc<str>,
        /// The table under whose name the changes are published: the changed table itself, or one of its partition
        /// ancestors.
        shown_as: Oid,
        /// The row filter, as SQL.
        filter: Option<Arc<str>>,
        /// The published columns, or `None` for all except generated columns.
        columns: Option<Vec<Arc<str>>>,
    }

    /// An insert, update or delete.
    RowChange {
        /// The table's OID.
        table: Oid,
        /// The old row's replica identity columns, with NULL in the other columns. `None` for an update that does not
        /// change the replica identity.
        old: Option<Vec<Datum>>,
        /// The new row.
        new: Option<Vec<Datum>>,
        /// The action: `I` insert, `U` update or `D` delete.
        action: u8,
    }

    /// A logged TRUNCATE statement.
    Truncation {
        /// The tables' OIDs.
        tables: Vec<Oid>,
        /// Whether CASCADE was specified.
        cascades: bool,
        /// Whether RESTART IDENTITY was specified.
        restarts: bool,
    }

    /// The arguments of a `pg_logical_emit_message` call.
    Message {
        /// The message prefix.
        prefix: Arc<str>,
        /// The message content.
        content: Arc<[u8]>,
    }
}

/// Encodes a change for the log, prefixed with its kind.
pub fn encode_change(kind: u8, change: &impl ChangeEncoding) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::with_capacity(256);
    kind.write(&mut bytes)?;
    change.write(&mut bytes).map(|()| bytes)
}

/// Builds the `XX001` error for a corrupt change.
pub fn corrupt_change_error() -> PgError {
    PgError::data_corrupted("a change in the log of logical replication is damaged")
}

impl ChangeEncoding for Datum {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        encode(self, out)
    }

    fn read(from: &mut ValueReader<'_>) -> PgResult<Self> {
        from.read()
    }
}

impl<T: ChangeEncoding> ChangeEncoding for Option<T> {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        self.is_some().write(out)?;
        self.iter().try_for_each(|value| value.write(out))
    }

    fn read(from: &mut ValueReader<'_>) -> PgResult<Self> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
}

impl<T: ChangeEncoding> ChangeEncoding for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        (self.len() as i32).write(out)?;
        self.iter().try_for_each(|value| value.write(out))
    }

    fn read(from: &mut ValueReader<'_>) -> PgResult<Self> {
        (0..i32::read(from)?).map(|_| T::read(from)).collect()
    }
}
