//! Constructs that PostgreSQL rejects but released versions of Redoubt accept. `redoubt.strict` rejects them too.
//!
//! The variants' doc comments are the source of the list in the manual (`docs/strict.md`).

use crate::PostgresVersion;

/// The PostgreSQL versions of the clusters on which Redoubt accepts a construct that PostgreSQL rejects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LenientVersions {
    /// The construct is accepted on clusters of every version.
    All,
    /// The construct is accepted only on version 15 clusters. No release has accepted it on 18.
    Only15RefusedOn18,
    /// The construct needs leniency only on version 15 clusters, because PostgreSQL 18 itself accepts it.
    Only15ValidOn18,
}

macro_rules! leniencies {
    ($($versions:ident { $($(#[doc = $doc:literal])+ $name:ident,)* })*) => {
        /// A construct that PostgreSQL rejects, and that Redoubt accepts only while `redoubt.strict` is off.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Leniency {
            $($($(#[doc = $doc])+ $name,)*)*
        }

        impl Leniency {
            /// All leniencies, in the order of the manual.
            pub const ALL: &[Self] = &[$($(Self::$name,)*)*];

            /// Returns the cluster versions to which the leniency applies.
            pub const fn versions(self) -> LenientVersions {
                match self {
                    $($(Self::$name)|* => LenientVersions::$versions,)*
                }
            }

            /// Returns a Markdown description of the accepted construct.
            pub fn description(self) -> &'static str {
                match self {
                    $($(Self::$name => concat!($($doc),+),)*)*
                }
                .trim_start()
            }
        }
    };
}

leniencies! {
    All {
        /// Mixing the collations `"C"`, `"POSIX"` and `ucs_basic` in one expression.
        MixedCodePointCollations,
        /// ORDER BY a cast of an aggregate's DISTINCT argument, if the aggregate applies that cast anyway.
        DistinctOrderedByCast,
        /// Naming one side of USING in GROUP BY, ORDER BY or DISTINCT ON, where PostgreSQL requires the merged column
        /// or the other side.
        SideForMergedColumn,
        /// An aggregate of an outer query whose argument reads a WITH query of an inner one.
        OuterAggregateOverInnerCte,
        /// A grouping set with a key that cannot be sorted, combined with a key that cannot be hashed or with an
        /// aggregate that has ORDER BY or DISTINCT.
        UnsortableGroupingSets,
        /// An error in a set-returning SQL function that only occurs when it is inlined, such as a failing cast of its
        /// argument that no row reaches. The function is called instead.
        UnreachedErrorsInSetFunctions,
        /// FOR SHARE and the other row locks on a materialized view.
        MaterializedViewRowLocks,
        /// RETURNING `xmin`, `xmax`, `cmin` or `cmax` of a row that is routed to a partition with the same column order
        /// as its parent.
        RoutedSystemColumns,
        /// A column definition list for `unnest` of records that differs from the records' fields. Fields of another
        /// type are converted through their text, surplus fields are dropped, and missing ones are NULL.
        MismatchedUnnestedRecords,
        /// An uncommitted label as a result of `enum_first`, `enum_last` or `enum_range`.
        UncommittedEnumResults,
        /// COPY FREEZE while a cursor is open, into a partitioned table, or into a table that the current
        /// subtransaction has not created or truncated. The rows stay unfrozen.
        IneffectiveCopyFreeze,
        /// Exceeding `temp_file_limit` with transition tables, cursors, functions' results and other [stored
        /// rows](limits.md#what-grows-with-rows).
        StoredRowsBeyondFileLimit,
        /// Changing between READ COMMITTED and REPEATABLE READ after a query, or setting DEFERRABLE then at these
        /// levels.
        LateTransactionModes,
        /// `fatal` and `panic` for `client_min_messages`.
        FatalClientMessages,
        /// An invalid value for a setting of `pg_hint_plan`, in SET or for a role, a database or a function. The
        /// default is used.
        InvalidHintSettings,
        /// A custom setting whose name does not consist of identifiers, or begins with `plpgsql.` once that language is
        /// loaded.
        CustomSettingNames,
        /// A `default_text_search_config` that does not exist, in SET or for a function.
        MissingTextSearchConfig,
        /// A [cast to or from text](sql.md#casts-to-text-that-can-vary) that is not immutable, in an index, a partition
        /// key or a generated column.
        MutableTextCasts,
        /// An index on a value of a pseudo-type, such as `ROW(a, b)`.
        PseudoTypeIndexKeys,
        /// An index on an empty table whose predicate reads no column and calls a function that fails.
        FailingConstantPredicate,
        /// ENABLE or DISABLE TRIGGER ALL on a table with a deferrable key, without being a superuser. It never turns
        /// the key's check off.
        OwnerSwitchesAllTriggers,
        /// STORAGE or COMPRESSION for a column of an extension's type that has plain storage, such as `cube` or `isbn`.
        StorageOfPlainTypes,
        /// ADD CONSTRAINT ... USING INDEX on a partitioned table.
        PartitionedUsingIndex,
        /// `TABLESPACE pg_default` for a new partitioned table.
        PartitionedDefaultTablespace,
        /// Attaching a partitioned table to a parent whose foreign key references one of that table's partitions.
        AttachReferencedPartitions,
        /// INHERIT or ATTACH of a table whose row trigger has transition tables. Only statements on that table itself
        /// provide them.
        ChildTransitionTables,
        /// Inheriting a check constraint with a whole-row reference from a table of the same name.
        NamesakeWholeRow,
        /// Adding a column with a default to a table whose row type is stored in other tables. The stored values get
        /// NULL in the new field, so a domain that forbids NULL is always rejected.
        DefaultInStoredRowType,
        /// Changing the type of a field while an index holds values of its row type.
        RetypeIndexedRowType,
        /// Writing to a table whose check builds a composite value, after the type of one of its fields has changed.
        /// The field is cast.
        RetypedRowInCheck,
        /// A trigger's WHEN condition that refers to a row that one of its events does not have, such as `OLD.a IS
        /// DISTINCT FROM NEW.a` on INSERT OR UPDATE. That row is NULL, and must not be the last row referenced. A
        /// condition that could then never be true, such as `OLD.a <> NEW.a`, is always rejected.
        MissingRowInTriggerCondition,
        /// A temporary table, view or sequence inside CREATE SCHEMA.
        TemporarySchemaElements,
        /// DDL that names a temporary statistics object, collation, conversion or text search object without `pg_temp`.
        UnqualifiedTemporaryObjects,
        /// Creating an operator class whose members were left in the operator family by a dropped class. They are
        /// replaced.
        LeftoverFamilyMembers,
        /// Applying an enum's operators to VALUE in the check constraint of a domain over a domain over that enum.
        NestedEnumDomainOperators,
        /// DDL on a table that a function's query or loop is reading, unless it rewrites, truncates or drops the table.
        /// A loop with COMMIT, ROLLBACK, CALL or DO in its body may do those too. Such a loop stores its remaining rows
        /// before the first utility statement, block with EXCEPTION, or routine with SECURITY DEFINER or SET. If its
        /// query locks rows or calls volatile or user-defined functions, it stores all rows before the first iteration.
        DdlUnderInnerQuery,
        /// DDL in a trigger on a table whose events from a foreign key action are still pending, unless it adds a
        /// column, or rewrites, truncates or drops the table.
        DdlUnderActionEvents,
        /// DDL on a table of the unnamed portal's query, before its first Execute or after its last. The query is
        /// planned again.
        DdlUnderIdlePortal,
        /// An error in a row that a function's FOR loop exits before reaching, unless computing the row has written
        /// something. PostgreSQL computes 10 rows before the first iteration, and then 50 at a time.
        UnreachedLoopErrors,
        /// COMMIT or ROLLBACK in a loop over a data-modifying WITH or over a cursor that modifies rows, or in a
        /// procedure called from a loop over a data-modifying statement. All changes are made first.
        CommitInChangingLoop,
        /// Temporary tables, PREPARE, held cursors and LISTEN in the functions of an index or materialized view, if the
        /// table's owner runs the command. Other roles always get `42501`.
        UnrestrictedOwner,
        /// ANALYZE in the function of an index during VACUUM FULL.
        AnalyzeInVacuumFull,
        /// Passing a value of the type `anyarray`, such as a column of `pg_stats`, to a PL/pgSQL function.
        AnyarrayArguments,
        /// In CALL, an extra parameter that the client declares as `void`. It is left out.
        VoidCallArguments,
        /// GET DIAGNOSTICS into a row variable.
        DiagnosticsIntoRow,
        /// In RETURN QUERY EXECUTE, a statement before the last that returns no rows of the function's type. All run,
        /// and only the last returns rows.
        DiscardedReturnQueries,
        /// VACUUM and similar commands in a pipeline, if only utility statements precede them. The work of those
        /// statements is committed too.
        UtilitiesInPipeline,
    }
    Only15RefusedOn18 {
        /// A system column in a WHEN condition of MERGE.
        SystemColumnsInMergeWhen,
        /// A generated column of NEW in a BEFORE trigger's WHEN condition. The column is computed there. In that
        /// condition and in COPY's WHERE, also a whole-row reference with such a column, in which the column is NULL.
        EarlyGeneratedColumns,
        /// DROP EXPRESSION of an inherited column, or from ONLY a parent. Each table uses its own definition.
        PartialDropExpression,
        /// ALTER TABLE that recurses to a child table with a different owner.
        AlterOthersChildren,
        /// A unique key whose collation differs from that of the partition key.
        UniqueKeyCollation,
        /// VACUUM FULL with PROCESS_TOAST off.
        VacuumFullWithoutToast,
        /// OPEN or CALL that assigns to a CONSTANT variable.
        AssignedConstants,
    }
    Only15ValidOn18 {
        /// A generation expression that differs from the parent's in PARTITION OF, ATTACH or INHERIT. Each table uses
        /// its own definition.
        ChildGenerationExpression,
        /// Dropping a check or NOT NULL from ONLY a partitioned table. The partitions keep it.
        DropFromOnlyPartitioned,
        /// `USING heap` for a partitioned table.
        PartitionedAccessMethod,
        /// Opening a bound cursor while another call has one of that name open. It gets a generated name.
        DuplicateBoundCursors,
    }
}

impl Leniency {
    /// Whether this process's cluster rejects the construct, given the value of `redoubt.strict`.
    pub fn is_rejected(self, is_strict: bool) -> bool {
        match (self.versions(), PostgresVersion::current()) {
            (LenientVersions::All, _) | (_, PostgresVersion::V15) => is_strict,
            (LenientVersions::Only15RefusedOn18, _) => true,
            (LenientVersions::Only15ValidOn18, _) => false,
        }
    }
}
