//! What differs between the versions, by name.

use crate::PostgresVersion;

macro_rules! behaviors {
    ($($version:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// Something that clusters do from a certain version on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Behavior {
            $($($(#[$doc])* $name,)*)*
        }

        impl Behavior {
            /// The first version that has it.
            pub const fn since(self) -> PostgresVersion {
                match self {
                    $($(Self::$name)|* => PostgresVersion::$version,)*
                }
            }
        }
    };
}

behaviors! {
    V18 {
        /// Constructors, predicates and query functions of SQL/JSON, JSON_TABLE, and more methods in `jsonpath`.
        SqlJson,
        /// MERGE has RETURNING and BY SOURCE, and works on views and in WITH.
        ExtendedMerge,
        /// RETURNING can name OLD and NEW.
        ReturningOldAndNew,
        /// Generated columns may be virtual, which is the default.
        VirtualColumns,
        /// AFTER triggers run as the role that queued them.
        TriggersKeepRole,
        /// A bound cursor variable of PL/pgSQL is NULL until OPEN gives it a generated name.
        UnnamedCursors,
        /// NOT NULL is a constraint with a name and a row in `pg_constraint`.
        NamedNotNull,
        /// Checks and foreign keys may be NOT ENFORCED.
        UnenforcedConstraints,
        /// WITHOUT OVERLAPS and PERIOD.
        TemporalKeys,
        /// Partitions share their table's identity columns, and partitioned tables take more kinds of constraints.
        ExtendedPartitioning,
        /// Memberships have grantors and options of their own, and CREATEROLE needs ADMIN on a role.
        MembershipsByGrantor,
        /// MAINTAIN is part of ALL, and maintenance runs with a safe search path.
        MaintainPrivilege,
        /// Subscriptions need no superuser, and apply changes as the tables' owners.
        UnprivilegedSubscriptions,
        /// Stored generated columns can be published, and must be if they are in a replica identity.
        PublishedGeneratedColumns,
        /// Statistics have the time of the last scan, and count the progress of VACUUM in bytes.
        DetailedStatistics,
        /// Numbers may be hexadecimal, octal or binary, and have underscores.
        ExtendedNumbers,
        /// Intervals may be infinite.
        InfiniteIntervals,
        /// The scale of a whole power follows its size, and `width_bucket` never rounds beyond the last bucket.
        RevisedArithmetic,
        /// Normal forms are those of Unicode 16.0, not 14.0.
        NewerUnicode,
        /// `ts_headline` starts from the shortest stretches that match, however long they are.
        MinimalCovers,
        /// A key of grouping sets stays a key, whatever it is equal to or part of.
        OpaqueGroupingKeys,
        /// A comparison of a `citext` key as `text` is tested after the grouping.
        CastKeysKeepGroups,
        /// The collation provider `builtin`, and more operations under nondeterministic collations.
        ExtendedCollations,
        /// B-tree scans skip over the values of columns that have no equality.
        SkipScans,
        /// Protocol 3.2, and TLS without an SSLRequest.
        ExtendedHandshake,
        /// Smaller additions to the grammar, such as AT LOCAL and subqueries without an alias.
        AddedClauses,
        /// More options of COPY, EXPLAIN, VACUUM, publications and the like.
        AddedOptions,
        /// Input and format functions accept and refuse other texts in corner cases.
        RevisedInput,
        /// Statements that used to be accepted are refused, or the reverse.
        RevisedChecks,
        /// Definitions are printed differently, such as without needless table names.
        RevisedDeparsing,
        /// EXPLAIN prints subplans, row counts and disabled nodes differently.
        RevisedExplain,
        /// Errors and notices have other words.
        RevisedMessages,
    }
}

impl Behavior {
    /// Whether this process's cluster has it.
    #[inline]
    pub fn is_on(self) -> bool {
        PostgresVersion::current() >= self.since()
    }

    /// `with` if this process's cluster has it, else `without`.
    pub fn choose<T>(self, with: T, without: T) -> T {
        if self.is_on() { with } else { without }
    }
}
