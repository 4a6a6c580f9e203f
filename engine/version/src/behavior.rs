//! Named behaviors that differ between PostgreSQL versions.
//!
//! Each behavior is listed under the major version of PostgreSQL that introduced it, whether or not Redoubt supports
//! that version. A behavior that changed over several versions is listed under the version that completed it. A few
//! checks of PostgreSQL 15's parser are listed under version 16, because Redoubt's version 15 clusters do not make them.

use crate::PostgresVersion;

macro_rules! behaviors {
    ($($major:literal { $($(#[$doc:meta])* $name:ident,)* })*) => {
        /// A behavior that PostgreSQL introduced in some major version. A cluster has it if it runs as that version or
        /// a later one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Behavior {
            $($($(#[$doc])* $name,)*)*
        }

        impl Behavior {
            /// Returns the first major version that has this behavior, such as 16.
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
        /// The whole row of an aliased join is NULL where an outer join finds no match, and not a row of NULLs.
        UnmatchedJoinRowIsNull,
        /// MERGE and ON CONFLICT DO UPDATE keep a generated column whose inputs they do not assign, as UPDATE does.
        UpsertsKeepGeneratedColumns,
        /// The hint for an unknown option of a foreign object suggests the closest valid option.
        NearestOptionHint,
        /// A cast records a dependency on the binary-coercible casts that its function relies on.
        CastsDependOnCasts,
        /// The log names the file of the `pg_hba.conf` rule that a refused client has matched.
        MatchedRuleNamesFile,
        /// Unprintable bytes in `application_name` become hexadecimal escapes instead of question marks.
        EscapedApplicationName,
        /// In PL/pgSQL, a bound cursor variable is NULL until OPEN gives it a generated portal name.
        UnnamedCursors,
        /// Role memberships have their own grantors and options, and CREATEROLE needs ADMIN on a role to manage it.
        MembershipsByGrantor,
        /// Creating a subscription does not require a superuser, and subscriptions apply changes as the tables' owners.
        UnprivilegedSubscriptions,
        /// Numbers may be hexadecimal, octal or binary, and have underscores.
        ExtendedNumbers,
        /// The result scale of a `numeric` raised to an integer power depends on its magnitude, and `width_bucket`
        /// never rounds beyond the last bucket.
        RevisedArithmetic,
        /// `ts_headline` builds its result from the shortest fragments that match the query, regardless of their
        /// length.
        MinimalCovers,
        /// Stored definitions, such as those of views, are printed differently, for example without unnecessary table
        /// qualifiers.
        RevisedDeparsing,
        /// The error about rule actions writes `INSERT ... SELECT` with spaces.
        SpacedInsertSelect,
        /// For a column or table that cannot be referenced, the error's detail explains why, and its hint says how to
        /// reference it.
        UnreachableNameDetails,
        /// `to_regclass` and related functions accept the same input as the corresponding `reg*` types, and treat a
        /// missing schema as a missing object.
        SoftRegInput,
        /// COPY and `file_fdw` accept a DEFAULT string that represents a column's default value.
        CopyDefault,
        /// `pgrowlocks` uses the same name for a lock mode whether a row has one locker or several.
        UniformRowLockNames,
        /// `dblink`'s errors mention delegated credentials.
        RevisedDblinkErrors,
        /// The error hint that suggests altering the parent table's constraint instead is written without a comma.
        DerivedConstraintHintWithoutComma,
        /// Extensions can use `@extschema:name@` and `no_relocate` for the extensions that they require.
        RequiredExtensionSchemas,
        /// A primary key cannot adopt an index with NULLS NOT DISTINCT.
        PrimaryKeysNeedDistinctNulls,
        /// An ON SELECT rule cannot turn a table into a view.
        SelectRulesOnlyOnViews,
        /// Storage parameters on a partitioned table are rejected, with a hint to set them on its partitions.
        NoPartitionedStorageParameters,
        /// The warning about `connect = false` lists the remaining steps in a hint.
        UnconnectedSubscriptionHint,
        /// `streaming` may be `parallel`, with version 4 of the logical replication protocol.
        ParallelStreaming,
        /// A privilege that allows a LOCK mode also allows the weaker modes.
        LockPrivilegesCoverWeakerModes,
        /// VACUUM takes SKIP_DATABASE_STATS and ONLY_DATABASE_STATS.
        VacuumDatabaseStats,
        /// VACUUM takes PROCESS_MAIN.
        VacuumProcessMain,
        /// VACUUM and ANALYZE take BUFFER_USAGE_LIMIT.
        VacuumBufferLimit,
        /// Labels of `ltree` may have hyphens and 1000 characters.
        WiderLtreeLabels,
        /// `epoch` and `infinity` cannot be combined with other fields of a date.
        SpecialDatesStandAlone,
        /// In date and time input, only the letters `J` and `T` can be used as a prefix that marks a field, and the
        /// field must follow its prefix.
        StrictDatetimeLabels,
        /// Dates and timestamps accept `+infinity`.
        PlusInfinityDates,
        /// `oid`, `xid`, `xid8` and `cid` all accept decimal, hexadecimal and octal input, and reject trailing junk and
        /// overflow.
        StrictUnsignedInput,
        /// A NULL key for a `json` object fails with `22004`.
        NullJsonKeyError,
        /// Errors in `jsonpath` strings say "unterminated", "hexadecimal" and "Unicode escape".
        JsonpathStringErrors,
        /// `numeric` input rejects white space after the `e` of an exponent.
        NoSpaceInExponent,
        /// EXPLAIN takes GENERIC_PLAN.
        ExplainGenericPlan,
        /// A read-only transaction cannot open a large object for writing.
        ReadOnlyLargeObjects,
        /// `pg_size_bytes` lists `B` among its units.
        SizeUnitB,
        /// Subscriptions and `pgoutput` take the option `origin`, so `any` and `none` are reserved as names of
        /// replication origins.
        OriginFilter,
        /// CREATE CONSTRAINT TRIGGER rejects constraint attributes other than those that control deferral.
        CheckedTriggerAttributes,
        /// REINDEX DATABASE and REINDEX SYSTEM need no name.
        ReindexWithoutName,
        /// "permission denied" errors have a detail that says which roles are allowed.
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
        /// `log_connections` logs the authentication of a trusted client too.
        TrustedLoginsLogged,
        /// Importing a snapshot with a well-formed identifier that does not exist reports that the snapshot is missing.
        MissingSnapshotMessage,
        /// The error detail for an empty `default_table_access_method` puts the setting's name in quotes.
        QuotedAccessMethodSetting,
        /// SQL/JSON is supported: its constructors, predicates and query functions, JSON_TABLE, and more methods in
        /// `jsonpath`.
        SqlJson,
        /// MERGE has RETURNING and BY SOURCE, and works on views and in WITH.
        ExtendedMerge,
        /// The MAINTAIN privilege is included in ALL PRIVILEGES, and maintenance commands run with a safe search path.
        MaintainPrivilege,
        /// Intervals may be infinite.
        InfiniteIntervals,
        /// UPDATE gives a hint when a SET target starts with the table's name.
        QualifiedSetTargetHint,
        /// An operator cannot use a commutator or negator that already belongs to another operator.
        ExclusiveOperatorLinks,
        /// A multirange type has the owner and privileges of its range type.
        MultirangesFollowRanges,
        /// COPY takes ON_ERROR.
        CopyOnError,
        /// COPY takes LOG_VERBOSITY, and the keyword DEFAULT as an option's value.
        CopyLogVerbosity,
        /// FORCE_NULL and FORCE_NOT_NULL of COPY take `*`.
        CopyForceAllColumns,
        /// Errors about incompatible COPY options use uniform wording and SQLSTATEs.
        UniformCopyOptionErrors,
        /// COPY TO rejects FREEZE.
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
        /// Array input checks bounds and depth, accepts nested empty arrays, and gives more precise error details.
        StrictArrayInput,
        /// In an interval, `ago` comes last and every unit has a number.
        StrictIntervalWords,
        /// `to_timestamp` accepts the `TZ` and `OF` patterns.
        ZonePatternInput,
        /// A failed conversion in `jsonpath` shows the value, or says that it is not finite.
        JsonpathErrorsShowArgument,
        /// Errors about the options of `ts_headline` say "must", not "should".
        HeadlineErrorsSayMust,
        /// Wait event names are in camel case, as in `WalWrite`.
        CamelCaseWaitEvents,
        /// `pg_hint_plan` reads a hint comment anywhere in its statement.
        HintsAnywhere,
        /// EXPLAIN takes MEMORY.
        ExplainMemory,
        /// EXPLAIN takes SERIALIZE.
        ExplainSerialize,
        /// `pg_walfile_name` assigns an LSN on a segment boundary to the segment that starts there.
        WalBoundaryStartsSegment,
        /// Slots and subscriptions take `failover`, and ALTER_REPLICATION_SLOT changes it.
        FailoverSlots,
        /// ALTER SYSTEM takes custom parameters that the server does not know.
        AlterSystemUnknownParameters,
        /// The error about unsafe Unicode escapes quotes the parameter's name.
        QuotedParameterInEscapeError,
        /// SET SESSION AUTHORIZATION checks whether the login role is currently a superuser.
        SessionAuthorizationRechecksRole,
        /// The error about a parameter's range gives the limits with their unit.
        ParameterRangesShowUnits,
        /// PL/pgSQL can declare arrays of `%TYPE` and `%ROWTYPE`.
        ArraysOfDeclaredTypes,
        /// PL/pgSQL reports the missing object that a `%TYPE` refers to, instead of a syntax error.
        MissingTypeSourceMessages,
        /// AT LOCAL converts to the session's time zone.
        AtLocal,
        /// SET ACCESS METHOD takes DEFAULT.
        DefaultAccessMethod,
        /// SET STATISTICS takes DEFAULT.
        DefaultStatisticsTarget,
    }
    18 {
        /// A pipeline counts as a transaction block once one of its statements has run.
        PipelineIsBlock,
        /// B-tree operator families have support function 6 (skip support), and errors refer to "ordering" functions.
        SkipSupportFunctions,
        /// `pg_stat_statements` counts statements together if they differ only in the length of a list of constants,
        /// or, for many utility statements, in their values and names.
        GroupedStatements,
        /// `pg_stat_statements` drops comments that precede a statement's first token.
        LeadingCommentsDropped,
        /// The error for a SQL function with an empty body has a CONTEXT line.
        EmptyBodyContext,
        /// RETURNING can name OLD and NEW.
        ReturningOldAndNew,
        /// Generated columns may be virtual, and are virtual by default.
        VirtualColumns,
        /// AFTER triggers run as the role that queued them.
        TriggersKeepRole,
        /// NOT NULL is a constraint with a name and a row in `pg_constraint`.
        NamedNotNull,
        /// A partition or inheritance child may have a generation expression of its own.
        ChildGenerationExpressions,
        /// A check or NOT NULL constraint may be dropped from ONLY a partitioned table.
        DropFromOnlyPartitioned,
        /// Checks and foreign keys may be NOT ENFORCED.
        UnenforcedConstraints,
        /// Primary, unique and foreign keys support WITHOUT OVERLAPS and PERIOD.
        TemporalKeys,
        /// Partitions share their table's identity columns, and partitioned tables take more kinds of constraints.
        ExtendedPartitioning,
        /// Stored generated columns can be published, and must be if they are in a replica identity.
        PublishedGeneratedColumns,
        /// Table and index statistics include the time of the last scan, and the progress of VACUUM is counted in
        /// bytes.
        DetailedStatistics,
        /// Unicode normalization follows Unicode 16.0 rather than 14.0.
        NewerUnicode,
        /// A grouping key in GROUPING SETS stays distinct from other expressions, even from one that equals or contains
        /// it.
        OpaqueGroupingKeys,
        /// `x IN (VALUES (1), (2))` is a filter and not a join, so a recheck tests all of its values.
        ValuesListsAreArrays,
        /// A condition that compares a `citext` grouping key as `text` is evaluated after the grouping.
        CastKeysKeepGroups,
        /// The collation provider `builtin` exists, and more operations support nondeterministic collations.
        ExtendedCollations,
        /// B-tree scans can skip over the values of columns that have no equality condition.
        SkipScans,
        /// The server supports protocol version 3.2, and direct TLS connections without an SSLRequest.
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
        /// Errors in CREATE DOMAIN, routines' parameters, typed tables, PARTITION BY and ALTER COLUMN TYPE include
        /// their position in the statement.
        DefinitionErrorPositions,
        /// ATTACH and DETACH PARTITION reject a non-partitioned table as the wrong kind of relation.
        PartitionActionsCheckKind,
        /// Partitioned tables reject UNLOGGED, SET UNLOGGED and SET LOGGED.
        NoUnloggedPartitionedTables,
        /// ALTER CONSTRAINT rejects ONLY on a partitioned table.
        AlterConstraintRefusesOnly,
        /// VALIDATE CONSTRAINT reports "cannot validate" for the wrong kind of constraint.
        CannotValidateMessage,
        /// A function declared on a built-in implementation that returns `void` must also have the result type `void`.
        VoidBuiltInsStayVoid,
        /// The error about incompatible foreign key columns says which is in the referencing table and which in the
        /// referenced table.
        ForeignKeyMismatchNamesSides,
        /// The error for an inheritance child that lacks a NOT NULL constraint names the child table.
        NotNullMismatchNamesChild,
        /// The USAGE privilege is required on types used in stored expressions, and on the subtypes of ranges.
        ReferencedTypesNeedUsage,
        /// `extract` supports `week` for intervals, and returns negative quarters for negative intervals.
        IntervalWeeksAndQuarters,
        /// Encrypted passwords have a maximum length.
        PasswordLengthLimit,
        /// Tables take `autovacuum_vacuum_max_threshold` and `vacuum_max_eager_freeze_failure_rate`.
        VacuumCapParameters,
        /// New subscriptions have `streaming = parallel`.
        ParallelStreamingByDefault,
        /// ALTER SUBSCRIPTION takes `two_phase`.
        AlterSubscriptionTwoPhase,
        /// A failure to reach the publisher names the subscription.
        ConnectErrorNamesSubscription,
        /// CREATE TABLE ... OF with a table's row type has a specific error message.
        TypedTableRowTypeMessage,
        /// VACUUM and ANALYZE include children by inheritance, unless ONLY is given.
        VacuumInheritanceChildren,
        /// A foreign key's RESTRICT action fails with `23001` and a specific message.
        RestrictViolations,
        /// `pgcrypto` hashes passwords with `sha256crypt` and `sha512crypt`.
        ShaCrypt,
        /// `date_trunc` checks its unit and zone for infinite values too.
        InfiniteTruncChecksArguments,
        /// A date or time without delimiters may contain only digits and a decimal point.
        StrictDatetimeDigits,
        /// The error hint about the order of date fields spells `DateStyle` with capitals.
        CapitalizedDateStyleHint,
        /// Abbreviations of the session's time zone take precedence over the general ones.
        SessionZoneAbbreviations,
        /// A year too large for `Y,YYY` is reported as out of range.
        YearPatternOverflow,
        /// `to_number` accepts the `RN` pattern, which can only be combined with `FM`.
        RomanNumeralInput,
        /// Casting a `jsonb` null to a number or Boolean gives NULL.
        JsonbNullCastsToNull,
        /// Snowball dictionaries stem Estonian.
        EstonianStemmer,
        /// The error for a returned column of the wrong type includes the column's name.
        ReturnMismatchNamesColumn,
        /// The CONTEXT line of an error in a PL/pgSQL expression says "PL/pgSQL expression".
        PlpgsqlExpressionContext,
        /// The object identity of a transform is printed without the word "on".
        ShortTransformIdentity,
        /// The cascade trigger of the `refint` extension propagates a changed key, regardless of which event the
        /// trigger first fired for.
        RefintCascadesByEvent,
        /// `pgoutput` skips a publication that does not exist, with a warning.
        MissingPublicationsSkipped,
        /// `has_table_privilege` does not accept RULE.
        NoRulePrivilege,
        /// `pg_sequence_last_value` gives NULL for a sequence that the role cannot read.
        UnreadableSequencesGiveNull,
        /// ALTER CONSTRAINT rejects NOT VALID with a specific error.
        AlterConstraintNotValidError,
        /// The error for a constraint attribute that the constraint does not support includes its position in the
        /// statement.
        ConstraintAttributePositions,
        /// ALTER DEFAULT PRIVILEGES takes LARGE OBJECTS.
        LargeObjectDefaultPrivileges,
        /// CREATE FOREIGN TABLE takes LIKE.
        ForeignTableLike,
        /// Errors about WITH TIES include their position in the statement.
        WithTiesPositions,
        /// When REFRESH MATERIALIZED VIEW CONCURRENTLY no longer finds its unique index, the error names the
        /// materialized view.
        LostRefreshKeyNamesView,
        /// The error about a concurrently dropped object gives its kind, not its name.
        DroppedReferencesByKind,
    }
}

impl Behavior {
    /// Whether this process's cluster has the behavior.
    #[inline]
    pub fn is_enabled(self) -> bool {
        PostgresVersion::current().major() >= self.since()
    }

    /// Returns `with` if this process's cluster has the behavior, and otherwise `without`.
    pub fn select_if_enabled<T>(self, with: T, without: T) -> T {
        if self.is_enabled() { with } else { without }
    }
}
