//! Checks that a table whose updates or deletes are published has a replica identity, which identifies the affected
//! rows.

use crate::scope::StatementScope;
use crate::stored_text::read_expression;
use redoubt_analyze::expr_references;
use redoubt_analyze::query::{CommandType, MergeCommand};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_plan::modify::ModifyTable;
use redoubt_version::Behavior;
use std::sync::Arc;

impl StatementScope<'_> {
    /// Checks the replica identity of every table that the node may update or delete from.
    pub(crate) fn check_replica_identities(&self, node: &ModifyTable) -> PgResult<()> {
        if self.catalog().publications()?.is_empty() {
            return Ok(());
        }
        let tables = node.target_tree.iter().flat_map(|tree| &tree.tables).map(|table| &table.modify_node);
        let leaves = node.routing.iter().flat_map(|routing| &routing.leaves).map(|leaf| &leaf.node);
        for own in [node]
            .into_iter()
            .chain(tables)
            .chain(leaves)
            .filter(|own| own.write_info.relation.kind == RelKind::Table)
        {
            let merges = |command| {
                own.operation == CommandType::Merge
                    && node.merge_clauses.iter().any(|when| when.command == command)
            };
            let upserts = own.on_conflict.as_ref().is_some_and(|conflict| conflict.update.is_some());
            if own.operation == CommandType::Update || upserts || merges(MergeCommand::Update) {
                self.check_replica_identity(&own.write_info.relation, true)?;
            }
            if own.operation == CommandType::Delete || merges(MergeCommand::Delete) {
                self.check_replica_identity(&own.write_info.relation, false)?;
            }
        }
        Ok(())
    }

    fn check_replica_identity(&self, table: &Arc<Relation>, updates: bool) -> PgResult<()> {
        let (verb, doing, changes) = if updates {
            ("update", "updating", "updates")
        } else {
            ("delete from", "deleting from", "deletes")
        };
        let cannot = format!("cannot {verb} table \"{}\"", table.name);
        let unfit = |detail| Err(PgError::new(code::INVALID_COLUMN_REFERENCE, cannot.clone()).detail(detail));
        let (catalog, is_full, identity) =
            (self.catalog(), table.class.relreplident == 'f', self.replica_identity_columns(table)?);
        let mut is_published = false;
        for publication in
            catalog.publications()?.iter().filter(|row| if updates { row.pubupdate } else { row.pubdelete })
        {
            let Some(shown) = catalog.published_target_table(publication, table)? else { continue };
            is_published = true;
            let member = catalog.publication_rel_row(publication.oid, shown.oid)?;
            if Behavior::PublishedGeneratedColumns.is_enabled()
                && member.as_ref().is_none_or(|row| row.prattrs.is_none())
            {
                let sent = publication.default_published_columns(table);
                let mut unsent = (1..)
                    .zip(table.desc.attrs.iter())
                    .filter(|(attnum, column)| !column.dropped && !sent.contains(attnum));
                if unsent.any(|(_, column)| is_full || identity.contains(&column.name)) {
                    return unfit("Replica identity must not contain unpublished generated columns.");
                }
            }
            let Some(member) = member else { continue };
            // A partition may have different attribute numbers, so compare by name.
            let name = |attnum: &i16| {
                shown.desc.attrs.get((*attnum as usize).wrapping_sub(1)).map(|column| &column.name)
            };
            if let Some(filter) = member.prqual.filter(|_| !is_full) {
                let read = expr_references(&read_expression(self, &filter, &shown)?).columns;
                if !read.iter().all(|attnum| name(attnum).is_some_and(|name| identity.contains(name))) {
                    return unfit(
                        "Column used in the publication WHERE expression is not part of the replica identity.",
                    );
                }
            }
            if let Some(listed) = member.prattrs
                && (is_full
                    || !identity.iter().all(|key| listed.iter().any(|attnum| name(attnum) == Some(key))))
            {
                return unfit("Column list used by the publication does not cover the replica identity.");
            }
        }
        if !is_published || is_full || !identity.is_empty() {
            return Ok(());
        }
        let message = format!("{cannot} because it does not have a replica identity and publishes {changes}");
        Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .hint(format!("To enable {doing} the table, set REPLICA IDENTITY using ALTER TABLE.")))
    }

    /// Returns the index that serves as a table's replica identity, if any.
    pub fn replica_identity_index(&self, table: &Relation) -> PgResult<Option<Arc<redoubt_catalog::Index>>> {
        let indexes = self.catalog().relation_indexes(table)?.into_iter();
        let mut usable = indexes.filter(|index| index.row.indisvalid && index.row.indimmediate);
        Ok(usable.find(|index| match table.class.relreplident {
            'd' => index.row.indisprimary,
            'i' => index.row.indisreplident,
            _ => false,
        }))
    }

    /// Returns the names of the key columns of a table's replica identity index.
    pub(crate) fn replica_identity_columns(&self, table: &Relation) -> PgResult<Vec<Arc<str>>> {
        let chosen = self.replica_identity_index(table)?;
        let key = chosen.iter().flat_map(|index| &index.columns[..index.key_column_count]);
        Ok(key.map(|column| table.desc.attrs[column.attnum as usize - 1].name.clone()).collect())
    }
}
