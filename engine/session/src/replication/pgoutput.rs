//! The output plugin `pgoutput`, which sends the changes of a set of publications in the logical replication protocol.

use super::decoding::{ChangeInfo, OutputPlugin, logged_type};
use super::{check_no_duplicate_options, invalid_parameter_error, parse_boolean_option, reject_two_phase};
use bytes::BufMut;
use redoubt_analyze::ExpressionTableInfo;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{RowEvaluator, SessionInterface};
use redoubt_functions::{Attribute, Datum, Encoding, Env, Oid, TupleDesc, builtin_type, io};
use redoubt_page::Lsn;
use redoubt_sql::replication::{Options, requests_local_changes_only};
use redoubt_statement::change_log::format::{
    Column, Description, Membership, Message, RowChange, Table, Truncation, corrupt_change_error,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::split_identifiers;
use redoubt_statement::stored_text::read_standalone_expression;
use redoubt_txn::LoggedCommit;
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;

struct PgOutput {
    publications: Vec<String>,
    sends_binary: bool,
    sends_messages: bool,
    only_local_changes: bool,
    encoding: Encoding,
    tables: FxHashMap<Oid, PublishedTable>,
}

/// How one table's changes are published.
struct PublishedTable {
    /// The table under whose name the changes are published.
    published_as: Table,
    /// For each column of `published_as`, its index in a logged row.
    column_indexes: Vec<usize>,
    /// The indexes of the columns of `published_as` that are sent.
    sent_columns: Vec<usize>,
    /// For each publication of the table, the kinds of change that it publishes, and its row filter.
    publication_filters: Vec<(std::sync::Arc<str>, Option<RowEvaluator>)>,
    is_schema_sent: bool,
}

pub(super) fn start(options: &Options, scope: &StatementScope<'_>) -> PgResult<Box<dyn OutputPlugin>> {
    check_no_duplicate_options(options)?;
    let (mut version, mut publications, mut sends_binary, mut sends_messages, mut streams) =
        (0, Vec::new(), false, false, false);
    let (mut only_local_changes, mut is_parallel, newest) =
        (false, false, Behavior::ParallelStreaming.select_if_enabled(4, 3));
    for (name, value) in options {
        let text = value.as_deref().unwrap_or_default();
        match name.as_str() {
            "proto_version" => {
                version = text.parse::<u32>().map_err(|_| invalid_parameter_error("invalid proto_version"))?
            }
            "publication_names" => {
                publications = split_identifiers(text)
                    .ok_or_else(|| PgError::new(code::INVALID_NAME, "invalid publication_names syntax"))?;
            }
            "binary" => sends_binary = parse_boolean_option(name, value)?,
            "messages" => sends_messages = parse_boolean_option(name, value)?,
            // This option permits the server to send uncommitted changes, but does not require it to.
            "streaming"
                if Behavior::ParallelStreaming.is_enabled() && text.eq_ignore_ascii_case("parallel") =>
            {
                is_parallel = true
            }
            "streaming" => streams = parse_boolean_option(name, value)?,
            "origin" if Behavior::OriginFilter.is_enabled() => {
                only_local_changes = requests_local_changes_only(text)?
            }
            "two_phase" => reject_two_phase(parse_boolean_option(name, value)?)?,
            _ => return Err(invalid_parameter_error(format!("unrecognized pgoutput option: {name}"))),
        }
    }
    let refuse = |message| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    match version {
        0 => return refuse("client sent proto_version=0 but we only support protocol 1 or higher".into()),
        _ if version > newest => {
            return refuse(format!(
                "client sent proto_version={version} but we only support protocol {newest} or lower"
            ));
        }
        ..4 if is_parallel => {
            return refuse(format!(
                "requested proto_version={version} does not support parallel streaming, need 4 or higher"
            ));
        }
        1 if streams => {
            return refuse("requested proto_version=1 does not support streaming, need 2 or higher".into());
        }
        _ if publications.is_empty() => {
            return Err(invalid_parameter_error("publication_names parameter missing"));
        }
        _ => {}
    }
    let encoding = scope.tx.client_encoding();
    Ok(Box::new(PgOutput {
        publications,
        sends_binary,
        sends_messages,
        only_local_changes,
        encoding,
        tables: FxHashMap::default(),
    }))
}

impl OutputPlugin for PgOutput {
    fn is_binary(&self) -> bool {
        true
    }

    fn accepts_change(&mut self, position: &ChangeInfo<'_>, _: &StatementScope<'_>) -> PgResult<bool> {
        Ok(position.origin == 0 || !self.only_local_changes)
    }

    fn begin(&self, commit: &LoggedCommit) -> Vec<u8> {
        let mut out = vec![b'B'];
        out.put_u64(commit.lsn.get());
        out.put_i64(commit.time_us);
        out.put_u32(commit.xid.low_32_bits());
        out
    }

    fn commit(&self, commit: &LoggedCommit, _: &StatementScope<'_>) -> PgResult<Vec<u8>> {
        let mut out = vec![b'C', 0];
        out.put_u64(commit.lsn.get());
        out.put_u64(commit.end_lsn().get());
        out.put_i64(commit.time_us);
        Ok(out)
    }

    fn describe_tables(
        &mut self,
        Description { tables, mut publications }: Description,
        scope: &StatementScope<'_>,
    ) -> PgResult<()> {
        publications.retain(|member| self.publications.iter().any(|name| **name == *member.publication));
        // A mistyped publication name must not cause changes to be skipped silently.
        let existing = scope.catalog().publications()?;
        let known = || {
            existing
                .iter()
                .map(|row| &row.pubname)
                .chain(publications.iter().map(|member| &member.publication))
        };
        for name in self.publications.iter().filter(|name| known().all(|known| **known != ***name)) {
            if !redoubt_version::Behavior::MissingPublicationsSkipped.is_enabled() {
                return Err(PgError::new(
                    code::UNDEFINED_OBJECT,
                    format!("publication \"{name}\" does not exist"),
                ));
            }
            scope.tx.warn(
                code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("skipped loading publication \"{name}\""),
            );
        }
        let own = &tables[0];
        self.tables.remove(&own.oid);
        if let Some(shown) =
            tables.iter().rfind(|table| publications.iter().any(|member| member.shown_as == table.oid))
        {
            publications.retain(|member| member.shown_as == shown.oid);
            // The client's schema for that table is about to be replaced, so other tables published under its name must
            // send theirs again.
            self.tables
                .values_mut()
                .filter(|other| other.published_as.oid == shown.oid)
                .for_each(|other| other.is_schema_sent = false);
            self.tables.insert(own.oid, PublishedTable::new(own, shown, &publications, scope)?);
        }
        Ok(())
    }

    fn format_row_change(
        &mut self,
        change: RowChange,
        scope: &StatementScope<'_>,
        out: &mut Vec<Vec<u8>>,
    ) -> PgResult<()> {
        let Some(table) = self.tables.get_mut(&change.table) else { return Ok(()) };
        let arranged =
            |row: Vec<Datum>| table.column_indexes.iter().map(|at| row[*at].clone()).collect::<Vec<_>>();
        let (old, new) = (change.old.map(arranged), change.new.map(arranged));
        let mut passes = |row: &Option<Vec<Datum>>| {
            row.as_ref().map(|row| table.is_published(change.action, row, scope)).transpose()
        };
        // An update that makes a row enter or leave the filter is sent as an insert or a delete.
        let (action, old, new) = match (passes(&old)?, passes(&new)?) {
            (None | Some(false), None | Some(false)) => return Ok(()),
            (Some(false), Some(true)) => (b'I', None, new),
            (Some(true), Some(false)) => (b'D', old, None),
            _ => (change.action, old, new),
        };
        table.send_schema(self.encoding, out);
        let mut message = vec![action];
        message.put_u32(table.published_as.oid);
        for (tag, row) in [(if table.published_as.identity == b'f' { b'O' } else { b'K' }, old), (b'N', new)]
        {
            let Some(row) = row else { continue };
            message.put_u8(tag);
            message.put_u16(table.sent_columns.len() as u16);
            let env = scope.env();
            for at in &table.sent_columns {
                put_value(
                    &mut message,
                    &table.published_as.columns[*at],
                    &row[*at],
                    self.sends_binary,
                    self.encoding,
                    &env,
                )?;
            }
        }
        out.push(message);
        Ok(())
    }

    fn truncate(&mut self, change: &Truncation, out: &mut Vec<Vec<u8>>) -> PgResult<()> {
        let mut oids = Vec::new();
        for oid in &change.tables {
            // The truncation of a partition that is published under its root's name is not sent.
            if let Some(table) = self.tables.get_mut(oid).filter(|table| table.published_as.oid == *oid)
                && table.publication_filters.iter().any(|(actions, _)| actions.contains('T'))
            {
                table.send_schema(self.encoding, out);
                oids.push(*oid);
            }
        }
        let mut message = vec![b'T'];
        message.put_u32(oids.len() as u32);
        message.put_u8(u8::from(change.cascades) | u8::from(change.restarts) << 1);
        oids.iter().for_each(|oid| message.put_u32(*oid));
        out.extend((!oids.is_empty()).then_some(message));
        Ok(())
    }

    fn format_logical_message(&self, message: &Message, is_transactional: bool, lsn: Lsn) -> Option<Vec<u8>> {
        self.sends_messages.then(|| {
            let mut out = vec![b'M', is_transactional.into()];
            out.put_u64(lsn.get());
            put_cstring(&mut out, &message.prefix, self.encoding);
            out.put_u32(message.content.len() as u32);
            out.put_slice(&message.content);
            out
        })
    }
}

impl PublishedTable {
    fn new(
        own: &Table,
        shown: &Table,
        members: &[Membership],
        scope: &StatementScope<'_>,
    ) -> PgResult<PublishedTable> {
        let place = |column: &Column| {
            own.columns.iter().position(|own| own.name == column.name).ok_or_else(corrupt_change_error)
        };
        let sent_by = |member: &Membership| -> Vec<usize> {
            let is_sent = |column: &Column| {
                member.columns.as_ref().map_or(!column.is_generated, |list| list.contains(&column.name))
            };
            (0..shown.columns.len()).filter(|at| is_sent(&shown.columns[*at])).collect()
        };
        let sent_columns = sent_by(&members[0]);
        if members.iter().any(|member| sent_by(member) != sent_columns) {
            let message = format!(
                "cannot use different column lists for table \"{}.{}\" in different publications",
                shown.schema, shown.name
            );
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let attribute = |column: &Column| Attribute {
            collation: column.collation,
            ..Attribute::new(column.name.clone(), logged_type(column)).with_typmod(column.typmod)
        };
        let desc = TupleDesc::new(shown.columns.iter().map(attribute).collect::<Vec<_>>());
        let shape = ExpressionTableInfo { name: shown.name.clone(), relid: 0, desc, row_type: 0 };
        let compile =
            |text: &str| scope.compile(&read_standalone_expression(scope, text, Some(&shape))?, &shape.desc);
        let rules = members
            .iter()
            .map(|member| Ok((member.actions.clone(), member.filter.as_deref().map(compile).transpose()?)));
        Ok(PublishedTable {
            published_as: shown.clone(),
            column_indexes: shown.columns.iter().map(place).collect::<PgResult<_>>()?,
            sent_columns,
            publication_filters: rules.collect::<PgResult<_>>()?,
            is_schema_sent: false,
        })
    }

    /// Whether any publication publishes this action and its row filter accepts this row.
    fn is_published(&mut self, action: u8, row: &[Datum], scope: &StatementScope<'_>) -> PgResult<bool> {
        for (_, filter) in
            self.publication_filters.iter_mut().filter(|(actions, _)| actions.as_bytes().contains(&action))
        {
            let Some(filter) = filter else { return Ok(true) };
            scope.with_executor(|context| filter.evaluate(context, row))?;
            if matches!(filter.output_value(0), Datum::Bool(true)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Emits the Type and Relation messages, unless the client has already received them.
    fn send_schema(&mut self, encoding: Encoding, out: &mut Vec<Vec<u8>>) {
        if std::mem::replace(&mut self.is_schema_sent, true) {
            return;
        }
        let named = |kind, oid, schema: &str, name: &str| {
            let mut message = vec![kind];
            message.put_u32(oid);
            put_cstring(&mut message, if schema == "pg_catalog" { "" } else { schema }, encoding);
            put_cstring(&mut message, name, encoding);
            message
        };
        let mut relation =
            named(b'R', self.published_as.oid, &self.published_as.schema, &self.published_as.name);
        relation.put_u8(self.published_as.identity);
        relation.put_u16(self.sent_columns.len() as u16);
        for column in self.sent_columns.iter().map(|at| &self.published_as.columns[*at]) {
            out.extend(
                column.user_type.iter().map(|user| named(b'Y', column.type_oid, &user.schema, &user.name)),
            );
            relation.put_u8(column.is_key.into());
            put_cstring(&mut relation, &column.name, encoding);
            relation.put_u32(column.type_oid);
            relation.put_i32(column.typmod);
        }
        out.push(relation);
    }
}

fn put_cstring(out: &mut Vec<u8>, name: &str, encoding: Encoding) {
    out.extend(encoding.encode_lossy(name));
    out.put_u8(0);
}

fn put_value(
    out: &mut Vec<u8>,
    column: &Column,
    value: &Datum,
    binary: bool,
    encoding: Encoding,
    env: &dyn Env,
) -> PgResult<()> {
    if value.is_null() {
        out.put_u8(b'n');
        return Ok(());
    }
    let binary = binary && builtin_type(column.type_oid).is_some_and(|info| info.send != 0);
    out.put_slice(&[if binary { b'b' } else { b't' }, 0, 0, 0, 0]);
    let start = out.len();
    if binary {
        io::send(value, column.type_oid, env, out)?;
    } else {
        io::output(value, logged_type(column), env, out)?;
        encoding.encode_tail_in_place(out, start)?;
    }
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
