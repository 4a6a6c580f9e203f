//! What the change log says. A change is a row of values in their stored form, the first of which is its kind. A
//! transaction describes each table before it changes it, so that decoding needs no catalogs of the past.

use redoubt_access::value::{Values, encode};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// A value that can be part of a change. The order of fields is part of the volume's format.
pub trait Logged: Sized {
    /// Appends it.
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()>;
    /// Reads it.
    fn read(from: &mut Values<'_>) -> PgResult<Self>;
}

macro_rules! logged_as {
    ($($type:ty: $variant:ident),*) => {$(
        impl Logged for $type {
            fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
                encode(&Datum::$variant(self.clone()), out)
            }

            fn read(from: &mut Values<'_>) -> PgResult<Self> {
                if let Datum::$variant(value) = from.read()? { Ok(value) } else { Err(damaged()) }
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

        impl Logged for $name {
            fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
                $(self.$field.write(out)?;)*
                Ok(())
            }

            fn read(from: &mut Values<'_>) -> PgResult<Self> {
                Ok(Self { $($field: Logged::read(from)?,)* })
            }
        }
    )*};
}

/// The output plugin that needs [`ColumnDetails`].
pub const DETAILED_PLUGIN: &str = "wal2json";
/// The other output plugin that shows materialized views.
pub const TEXT_PLUGIN: &str = "test_decoding";

/// The first value of a change.
pub mod kind {
    /// A [`Description`](super::Description) follows. While the database has a slot of
    /// [`DETAILED_PLUGIN`](super::DETAILED_PLUGIN), a list of [`ColumnDetails`](super::ColumnDetails) comes behind it.
    pub const DESCRIPTION: u8 = b'R';
    /// A [`RowChange`](super::RowChange).
    pub const ROW: u8 = b'W';
    /// A [`Truncation`](super::Truncation).
    pub const TRUNCATION: u8 = b'T';
    /// A [`Message`](super::Message).
    pub const MESSAGE: u8 = b'M';
    /// The OID of a replication origin or a subscription follows, then a change that it has made, with its own kind.
    pub const ORIGIN: u8 = b'G';
    /// The same without the OID, as formats up to 4 have written it.
    pub const REPLAYED: u8 = b'O';
}

logged_structs! {
    /// A table as it was when it was changed.
    Description {
        /// The table itself, then the tables above it under whose names it is published.
        tables: Vec<Table>,
        /// The publications that have it.
        publications: Vec<Membership>,
    }

    /// Names and columns.
    Table {
        /// `pg_class.oid`.
        oid: Oid,
        /// Its schema's name.
        schema: Arc<str>,
        /// Its own.
        name: Arc<str>,
        /// `pg_class.relreplident`.
        identity: u8,
        /// Without the dropped ones.
        columns: Vec<Column>,
    }

    /// A column.
    Column {
        /// Its name.
        name: Arc<str>,
        /// Its type.
        type_oid: Oid,
        /// The type's modifier.
        typmod: i32,
        /// Its collation.
        collation: Oid,
        /// Whether it is part of the replica identity.
        is_key: bool,
        /// Whether it is a generated column.
        is_generated: bool,
        /// If the type is not built in. Values are logged as text then.
        user_type: Option<UserType>,
    }

    /// A type that may have changed or gone when its values are read.
    UserType {
        /// As `format_type` has it.
        shown: Arc<str>,
        /// The schema of the type, or of a domain's base type.
        schema: Arc<str>,
        /// That type's name.
        name: Arc<str>,
    }

    /// More about a column of the described table.
    ColumnDetails {
        /// `pg_attribute.attnum`.
        position: i32,
        /// Whether it may be NULL.
        is_nullable: bool,
        /// Whether it is part of the primary key.
        is_primary: bool,
        /// Its default, as SQL.
        default: Option<Arc<str>>,
        /// Its type.
        own_type: TypeNames,
        /// If that is a domain, the type directly under it.
        base_type: Option<TypeNames>,
    }

    /// What a type was called.
    TypeNames {
        /// `pg_type.oid`.
        oid: Oid,
        /// `pg_type.typnamespace`.
        namespace: Oid,
        /// `pg_type.typname`.
        name: Arc<str>,
        /// With its modifier, for a search path that has its schema.
        visible: Arc<str>,
        /// The same for any other path.
        qualified: Arc<str>,
    }

    /// How a publication has a table.
    Membership {
        /// The publication's name.
        publication: Arc<str>,
        /// Those of the letters I, U, D and T that it publishes.
        actions: Arc<str>,
        /// The table under whose name it does.
        shown_as: Oid,
        /// The row filter, as the catalog keeps it.
        filter: Option<Arc<str>>,
        /// The columns, unless they are all but the generated ones.
        columns: Option<Vec<Arc<str>>>,
    }

    /// An insert, update or delete.
    RowChange {
        /// The table's OID.
        table: Oid,
        /// The replica identity of the row before, with NULL in other columns. An update that keeps the key has none.
        old: Option<Vec<Datum>>,
        /// The row after.
        new: Option<Vec<Datum>>,
        /// I, U or D.
        action: u8,
    }

    /// A TRUNCATE.
    Truncation {
        /// The tables' OIDs.
        tables: Vec<Oid>,
        /// CASCADE.
        cascades: bool,
        /// RESTART IDENTITY.
        restarts: bool,
    }

    /// What `pg_logical_emit_message` was given.
    Message {
        /// Its prefix.
        prefix: Arc<str>,
        /// Its content.
        content: Arc<[u8]>,
    }
}

/// A change as it is logged.
pub fn encoded(kind: u8, change: &impl Logged) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::with_capacity(256);
    kind.write(&mut bytes)?;
    change.write(&mut bytes).map(|()| bytes)
}

/// `XX001`.
pub fn damaged() -> PgError {
    PgError::damaged_data("a change in the log of logical replication is damaged")
}

impl Logged for Datum {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        encode(self, out)
    }

    fn read(from: &mut Values<'_>) -> PgResult<Self> {
        from.read()
    }
}

impl<T: Logged> Logged for Option<T> {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        self.is_some().write(out)?;
        self.iter().try_for_each(|value| value.write(out))
    }

    fn read(from: &mut Values<'_>) -> PgResult<Self> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
}

impl<T: Logged> Logged for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) -> PgResult<()> {
        (self.len() as i32).write(out)?;
        self.iter().try_for_each(|value| value.write(out))
    }

    fn read(from: &mut Values<'_>) -> PgResult<Self> {
        (0..i32::read(from)?).map(|_| T::read(from)).collect()
    }
}
