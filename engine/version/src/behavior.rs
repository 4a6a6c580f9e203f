//! What differs between the versions, by name.
//!
//! Each behavior is filed under the major version of PostgreSQL that brought it, whether or not a cluster can have that
//! version. One that spans versions is under the version that completed it. A check that PostgreSQL 15 makes too, but
//! clusters of 15 do not, is a [`crate::Leniency`]; in the parser, which knows no settings, it is under 16.

use crate::PostgresVersion;

macro_rules! behaviors {
    ($($major:literal { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// Something that clusters do from a certain version on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Behavior {
            $($($(#[$doc])* $name,)*)*
        }

        impl Behavior {
            /// The first major version that has it, such as 16.
            pub const fn since(self) -> u32 {
                match self {
                    $($(Self::$name)|* => $major,)*
                }
            }
        }
    };
}

behaviors! {
    16 {
        /// The hint about a foreign object's unknown option names the nearest one.
        NearestOptionHint,
        /// A cast depends on the binary casts that its function relies on.
        CastsDependOnCasts,
        /// A bound cursor variable of PL/pgSQL is NULL until OPEN gives it a generated name.
        UnnamedCursors,
        /// Memberships have grantors and options of their own, and CREATEROLE needs ADMIN on a role.
        MembershipsByGrantor,
        /// Subscriptions need no superuser, and apply changes as the tables' owners.
        UnprivilegedSubscriptions,
        /// Numbers may be hexadecimal, octal or binary, and have underscores.
        ExtendedNumbers,
        /// The scale of a whole power follows its size, and `width_bucket` never rounds beyond the last bucket.
        RevisedArithmetic,
        /// `ts_headline` starts from the shortest stretches that match, however long they are.
        MinimalCovers,
        /// Definitions are printed differently, such as without needless table names.
        RevisedDeparsing,
        /// The error about rule actions writes `INSERT ... SELECT` with spaces.
        SpacedInsertSelect,
        /// A column or table out of reach is explained in the detail, and the hint says how to reach it.
        UnreachableNameDetails,
        /// `to_regclass` and its kin read what the types read, and a missing schema counts as a missing object.
        SoftRegInput,
        /// COPY and `file_fdw` take a text that stands for a column's default.
        CopyDefault,
        /// `pgrowlocks` names a mode the same whether a row has one locker or several.
        UniformRowLockNames,
        /// `dblink` speaks of delegated credentials.
        RevisedDblinkErrors,
        /// The hint to alter the parent's constraint has no comma.
        DerivedConstraintHintWithoutComma,
        /// Extensions use `@extschema:name@` and `no_relocate` for those they require.
        RequiredExtensionSchemas,
        /// A primary key cannot adopt an index with NULLS NOT DISTINCT.
        PrimaryKeysNeedDistinctNulls,
        /// An ON SELECT rule cannot turn a table into a view.
        SelectRulesOnlyOnViews,
        /// Storage parameters of a partitioned table are refused with a hint at its partitions.
        NoPartitionedStorageParameters,
        /// The warning about `connect = false` lists the remaining steps in a hint.
        UnconnectedSubscriptionHint,
        /// `streaming` may be `parallel`, with version 4 of the logical replication protocol.
        ParallelStreaming,
        /// A privilege that allows a mode of LOCK allows the weaker ones.
        LockPrivilegesCoverWeakerModes,
        /// VACUUM takes SKIP_DATABASE_STATS and ONLY_DATABASE_STATS.
        VacuumDatabaseStats,
        /// VACUUM takes PROCESS_MAIN.
        VacuumProcessMain,
        /// VACUUM and ANALYZE take BUFFER_USAGE_LIMIT.
        VacuumBufferLimit,
        /// Labels of `ltree` may have hyphens and 1000 characters.
        WiderLtreeLabels,
        /// `epoch` and `infinity` do not combine with other fields of a date.
        SpecialDatesStandAlone,
        /// Only `J` and `T` label a field of a date or time, and the field must follow.
        StrictDatetimeLabels,
        /// Dates and timestamps read `+infinity`.
        PlusInfinityDates,
        /// `oid`, `xid`, `xid8` and `cid` read the same three bases, and refuse junk and overflow.
        StrictUnsignedInput,
        /// A NULL key for a `json` object fails with `22004`.
        NullJsonKeyError,
        /// Errors in `jsonpath` strings say "unterminated", "hexadecimal" and "Unicode escape".
        JsonpathStringErrors,
        /// `numeric` refuses white space after the `e`.
        NoSpaceInExponent,
        /// EXPLAIN takes GENERIC_PLAN.
        ExplainGenericPlan,
        /// A read-only transaction cannot open a large object for writing.
        ReadOnlyLargeObjects,
        /// `pg_size_bytes` lists `B` among its units.
        SizeUnitB,
        /// Subscriptions and `pgoutput` take `origin`, which reserves the names `any` and `none`.
        OriginFilter,
        /// A constraint trigger refuses attributes other than those of deferral.
        CheckedTriggerAttributes,
        /// REINDEX DATABASE and REINDEX SYSTEM need no name.
        ReindexWithoutName,
        /// "permission denied" has a detail that says which roles are allowed.
        DenialsSayWhoMay,
        /// The role in a user name map may be `all`, a `+group` or a regular expression.
        IdentMapRoleSets,
        /// GET DIAGNOSTICS takes PG_ROUTINE_OID.
        RoutineOidDiagnostic,
        /// XMLSERIALIZE takes INDENT and NO INDENT.
        XmlSerializeIndent,
        /// A subquery in FROM needs no alias.
        SubqueriesWithoutAlias,
        /// SYSTEM_USER is a keyword.
        SystemUser,
        /// CREATE STATISTICS needs no name.
        StatisticsWithoutName,
        /// A column's definition takes STORAGE, and the mode may be DEFAULT.
        ColumnStorageClause,
    }
    17 {
        /// Opening a relation of the wrong kind is reported as `cannot open relation`.
        CannotOpenRelationMessage,
        /// A well-formed name of no snapshot is reported as missing.
        MissingSnapshotMessage,
        /// The detail about an empty `default_table_access_method` quotes that name.
        QuotedAccessMethodSetting,
        /// Constructors, predicates and query functions of SQL/JSON, JSON_TABLE, and more methods in `jsonpath`.
        SqlJson,
        /// MERGE has RETURNING and BY SOURCE, and works on views and in WITH.
        ExtendedMerge,
        /// MAINTAIN is part of ALL, and maintenance runs with a safe search path.
        MaintainPrivilege,
        /// Intervals may be infinite.
        InfiniteIntervals,
        /// UPDATE gives a hint when a SET target starts with the table's name.
        QualifiedSetTargetHint,
        /// An operator cannot take the commutator or negator of another.
        ExclusiveOperatorLinks,
        /// A multirange type has the owner and privileges of its range type.
        MultirangesFollowRanges,
        /// COPY takes ON_ERROR.
        CopyOnError,
        /// COPY takes LOG_VERBOSITY, and the keyword DEFAULT as an option's value.
        CopyLogVerbosity,
        /// FORCE_NULL and FORCE_NOT_NULL of COPY take `*`.
        CopyForceAllColumns,
        /// Errors about COPY options that do not fit together share their wording and SQLSTATEs.
        UniformCopyOptionErrors,
        /// COPY TO refuses FREEZE.
        NoFreezeInCopyTo,
        /// REINDEX fires event triggers.
        ReindexEventTriggers,
        /// Event triggers can fire on `login`.
        LoginEventTriggers,
        /// ALTER OPERATOR sets COMMUTATOR, NEGATOR, HASHES and MERGES.
        AlterOperatorLinks,
        /// The transaction that created an enum can use the values that it adds.
        NewEnumsUseAddedValues,
        /// `hstore` reads a vertical tab as white space.
        VerticalTabIsSpace,
        /// Array input checks bounds and depth, takes nested empty arrays, and gives closer details.
        StrictArrayInput,
        /// In an interval, `ago` comes last and every unit has a number.
        StrictIntervalWords,
        /// `to_timestamp` reads `TZ` and `OF`.
        ZonePatternInput,
        /// A failed conversion in `jsonpath` shows the value, or says that it is not finite.
        JsonpathErrorsShowArgument,
        /// Errors about the options of `ts_headline` say "must", not "should".
        HeadlineErrorsSayMust,
        /// Wait events have one capital to a word, as in `WalWrite`.
        CamelCaseWaitEvents,
        /// `pg_hint_plan` reads a hint comment wherever it stands in its statement.
        HintsAnywhere,
        /// EXPLAIN takes MEMORY.
        ExplainMemory,
        /// EXPLAIN takes SERIALIZE.
        ExplainSerialize,
        /// `pg_walfile_name` gives a boundary to the segment that starts there.
        WalBoundaryStartsSegment,
        /// Slots and subscriptions take `failover`, and ALTER_REPLICATION_SLOT changes it.
        FailoverSlots,
        /// ALTER SYSTEM takes custom parameters that the server does not know.
        AlterSystemUnknownParameters,
        /// The error about unsafe Unicode escapes quotes the parameter's name.
        QuotedParameterInEscapeError,
        /// SET SESSION AUTHORIZATION asks whether the login role is a superuser now.
        SessionAuthorizationRechecksRole,
        /// The error about a parameter's range gives the limits with their unit.
        ParameterRangesShowUnits,
        /// PL/pgSQL declares arrays of `%TYPE` and `%ROWTYPE`.
        ArraysOfDeclaredTypes,
        /// PL/pgSQL says what a `%TYPE` names that is missing, instead of reporting a syntax error.
        MissingTypeSourceMessages,
        /// AT LOCAL converts to the session's time zone.
        AtLocal,
        /// SET ACCESS METHOD takes DEFAULT.
        DefaultAccessMethod,
        /// SET STATISTICS takes DEFAULT.
        DefaultStatisticsTarget,
    }
    18 {
        /// B-tree families have support function 6, and errors speak of ordering functions.
        SkipSupportFunctions,
        /// `pg_stat_statements` ignores the length of lists of constants, and the values and names in many utility statements.
        GroupedStatements,
        /// `pg_stat_statements` shows a statement from its first token on.
        LeadingCommentsDropped,
        /// The error about a SQL function's empty body has a context.
        EmptyBodyContext,
        /// RETURNING can name OLD and NEW.
        ReturningOldAndNew,
        /// Generated columns may be virtual, which is the default.
        VirtualColumns,
        /// AFTER triggers run as the role that queued them.
        TriggersKeepRole,
        /// NOT NULL is a constraint with a name and a row in `pg_constraint`.
        NamedNotNull,
        /// Checks and foreign keys may be NOT ENFORCED.
        UnenforcedConstraints,
        /// WITHOUT OVERLAPS and PERIOD.
        TemporalKeys,
        /// Partitions share their table's identity columns, and partitioned tables take more kinds of constraints.
        ExtendedPartitioning,
        /// Stored generated columns can be published, and must be if they are in a replica identity.
        PublishedGeneratedColumns,
        /// Statistics have the time of the last scan, and count the progress of VACUUM in bytes.
        DetailedStatistics,
        /// Normal forms are those of Unicode 16.0, not 14.0.
        NewerUnicode,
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
        /// EXPLAIN prints subplans, row counts and disabled nodes differently.
        RevisedExplain,
        /// COPY TO reads populated materialized views.
        CopyMaterializedViews,
        /// `pgaudit` logs a statement without its semicolon, and REINDEX as DDL.
        RevisedAuditEntries,
        /// `file_fdw` takes `on_error`, `log_verbosity` and `reject_limit`.
        FileFdwSkipsErrors,
        /// The end-of-copy marker must be alone on its line, and is data in CSV.
        StrictEndOfCopy,
        /// COPY takes REJECT_LIMIT.
        CopyRejectLimit,
        /// LOG_VERBOSITY of COPY may be `silent`.
        CopySilentVerbosity,
        /// Errors of CREATE DOMAIN, routines' parameters, typed tables, PARTITION BY and ALTER COLUMN TYPE have a position.
        DefinitionErrorPositions,
        /// ATTACH and DETACH PARTITION refuse a plain table as a wrong kind of relation.
        PartitionActionsCheckKind,
        /// Partitioned tables refuse UNLOGGED, SET UNLOGGED and SET LOGGED.
        NoUnloggedPartitionedTables,
        /// ALTER CONSTRAINT refuses ONLY on a partitioned table.
        AlterConstraintRefusesOnly,
        /// VALIDATE CONSTRAINT says "cannot validate" of a wrong kind of constraint.
        CannotValidateMessage,
        /// A built-in function that returns `void` cannot be declared with another result.
        VoidBuiltInsStayVoid,
        /// The error about incompatible key columns says which side each is on.
        ForeignKeyMismatchNamesSides,
        /// The error about a child's missing NOT NULL names the child.
        NotNullMismatchNamesChild,
        /// Types in stored expressions and subtypes of ranges need USAGE.
        ReferencedTypesNeedUsage,
        /// `extract` gives an interval's weeks, and negative quarters for negative intervals.
        IntervalWeeksAndQuarters,
        /// Encrypted passwords have a greatest length.
        PasswordLengthLimit,
        /// Tables take `autovacuum_vacuum_max_threshold` and `vacuum_max_eager_freeze_failure_rate`.
        VacuumCapParameters,
        /// New subscriptions have `streaming = parallel`.
        ParallelStreamingByDefault,
        /// ALTER SUBSCRIPTION takes `two_phase`.
        AlterSubscriptionTwoPhase,
        /// A failure to reach the publisher names the subscription.
        ConnectErrorNamesSubscription,
        /// OF with a table's row type has an error of its own.
        TypedTableRowTypeMessage,
        /// VACUUM and ANALYZE include children by inheritance, unless ONLY is given.
        VacuumInheritanceChildren,
        /// A foreign key's RESTRICT fails with `23001` and words of its own.
        RestrictViolations,
        /// `pgcrypto` hashes passwords with `sha256crypt` and `sha512crypt`.
        ShaCrypt,
        /// `date_trunc` checks its unit and zone for infinite values too.
        InfiniteTruncChecksArguments,
        /// A date or time without delimiters has only digits and a point.
        StrictDatetimeDigits,
        /// The hint about the order of date fields spells `DateStyle` with capitals.
        CapitalizedDateStyleHint,
        /// Abbreviations of the session's time zone come before the general ones.
        SessionZoneAbbreviations,
        /// A year too large for `Y,YYY` is reported as out of range.
        YearPatternOverflow,
        /// `to_number` reads `RN`, which combines only with `FM`.
        RomanNumeralInput,
        /// Casting a `jsonb` null to a number or Boolean gives NULL.
        JsonbNullCastsToNull,
        /// Snowball dictionaries stem Estonian.
        EstonianStemmer,
        /// The error about a returned column's type names the column.
        ReturnMismatchNamesColumn,
        /// The context of an error says "PL/pgSQL expression".
        PlpgsqlExpressionContext,
        /// The identity of a transform has no "on".
        ShortTransformIdentity,
        /// `refint`'s cascade passes a new key on, whatever the trigger first fired for.
        RefintCascadesByEvent,
        /// `pgoutput` passes over a publication that does not exist, with a warning.
        MissingPublicationsSkipped,
        /// `has_table_privilege` does not know RULE.
        NoRulePrivilege,
        /// `pg_sequence_last_value` gives NULL for a sequence that the role cannot read.
        UnreadableSequencesGiveNull,
        /// ALTER CONSTRAINT refuses NOT VALID with an error of its own.
        AlterConstraintNotValidError,
        /// The error about an attribute that a constraint cannot have has a position.
        ConstraintAttributePositions,
        /// ALTER DEFAULT PRIVILEGES takes LARGE OBJECTS.
        LargeObjectDefaultPrivileges,
        /// CREATE FOREIGN TABLE takes LIKE.
        ForeignTableLike,
        /// Errors about WITH TIES have a position.
        WithTiesPositions,
        /// The error about a unique index that a concurrent refresh has lost names the view.
        LostRefreshKeyNamesView,
        /// The error about a concurrently dropped object gives its kind, not its name.
        DroppedReferencesByKind,
    }
}

impl Behavior {
    /// Whether this process's cluster has it.
    #[inline]
    pub fn is_on(self) -> bool {
        PostgresVersion::current().major() >= self.since()
    }

    /// `with` if this process's cluster has it, else `without`.
    pub fn choose<T>(self, with: T, without: T) -> T {
        if self.is_on() { with } else { without }
    }
}
