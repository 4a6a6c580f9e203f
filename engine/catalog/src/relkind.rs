//! The kind and the persistence of a relation, and the letters that `pg_class` stores for them.

use crate::rows::Field;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};

macro_rules! stored_as_letter {
    ($(#[$doc:meta])* $name:ident in $column:literal { $($(#[$variant_doc:meta])* $variant:ident = $letter:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $letter,)*
        }

        impl $name {
            /// The letter in `pg_class`.
            pub fn letter(self) -> char {
                char::from(self as u8)
            }
        }

        impl Field for $name {
            fn from_datum(datum: &Datum) -> PgResult<Self> {
                match datum {
                    $(Datum::Char($letter) => Ok(Self::$variant),)*
                    other => Err(PgError::internal(format!("unrecognized {}: {other:?}", $column))),
                }
            }

            fn to_datum(&self, _type_oid: Oid) -> Datum {
                Datum::Char(*self as u8)
            }
        }
    };
}

stored_as_letter! {
    /// The kind of a relation.
    RelKind in "relkind" {
        /// An ordinary table, or a partition that is one.
        Table = b'r',
        /// An index with entries of its own.
        Index = b'i',
        /// A sequence.
        Sequence = b'S',
        /// The long values of a table.
        ToastTable = b't',
        /// A view.
        View = b'v',
        /// A materialized view.
        MatView = b'm',
        /// The columns of a composite type.
        CompositeType = b'c',
        /// A foreign table.
        ForeignTable = b'f',
        /// A partitioned table, whose rows are in its partitions.
        PartitionedTable = b'p',
        /// An index of a partitioned table, whose entries are in the partitions' indexes.
        PartitionedIndex = b'I',
    }
}

stored_as_letter! {
    /// Whether a relation is logged, and how long it lives.
    RelPersistence in "relpersistence" {
        /// An ordinary relation.
        Permanent = b'p',
        /// An UNLOGGED relation.
        Unlogged = b'u',
        /// A TEMPORARY relation.
        Temporary = b't',
    }
}

impl RelKind {
    /// Whether this is an index, partitioned or not.
    pub fn is_index(self) -> bool {
        matches!(self, Self::Index | Self::PartitionedIndex)
    }

    /// The detail of an error for an operation that relations of this kind do not support.
    pub fn unsupported_detail(self) -> String {
        format!("This operation is not supported for {}.", self.plural())
    }

    /// The word for a relation of this kind in "permission denied for ...".
    pub fn noun_in_denials(self) -> &'static str {
        match self {
            Self::Sequence => "sequence",
            Self::View => "view",
            Self::MatView => "materialized view",
            Self::ForeignTable => "foreign table",
            Self::Index | Self::PartitionedIndex => "index",
            _ => "table",
        }
    }

    fn plural(self) -> &'static str {
        match self {
            Self::Table => "tables",
            Self::Index => "indexes",
            Self::Sequence => "sequences",
            Self::ToastTable => "TOAST tables",
            Self::View => "views",
            Self::MatView => "materialized views",
            Self::CompositeType => "composite types",
            Self::ForeignTable => "foreign tables",
            Self::PartitionedTable => "partitioned tables",
            Self::PartitionedIndex => "partitioned indexes",
        }
    }
}

impl RelPersistence {
    /// Whether the relation belongs to one session.
    pub fn is_temporary(self) -> bool {
        self == Self::Temporary
    }
}
