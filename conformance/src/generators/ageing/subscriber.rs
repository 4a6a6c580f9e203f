//! A second Redoubt database that subscribes to one table, so that Redoubt both publishes and applies the changes.
//!
//! In the subscriber's copy, all columns except integers have the type `text`. So the copy needs none of the
//! generator's types, and distinguishes values that are equal but not identical.

use super::table::{Column, Table};
use super::values::is_integer;
use crate::raw_client::RawClient;
use crate::side_by_side::{Comparison, SessionPair, compare_responses, query_rows, sorted_rows};
use std::time::{Duration, Instant};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum size of an added column's default value, which must fit into the column's row of `pg_attribute`.
const MAX_COLUMN_DEFAULT_BYTES: usize = 7000;

pub(super) struct Subscriber {
    pub table: String,
    /// The published table or its partitions, with the columns that the subscriber's copy has.
    leaf_tables: Vec<Table>,
    client: RawClient,
}

impl Subscriber {
    pub(super) fn start(both: &mut SessionPair, table: &str) -> Result<Subscriber, String> {
        let SessionPair { redoubt, postgres } = both;
        if query_rows(redoubt, "SELECT FROM pg_database WHERE datname = 'subscriber'")?.is_empty() {
            query_rows(redoubt, "CREATE DATABASE subscriber")?;
        }
        let port = query_rows(redoubt, "SHOW port")?
            .concat()
            .parse()
            .map_err(|error| format!("the port: {error}"))?;
        let (mut client, leaf_tables) =
            (RawClient::open_session_in_database(port, "subscriber"), read_leaf_tables(postgres, table)?);
        query_rows(
            &mut client,
            "CREATE SCHEMA IF NOT EXISTS ageing; CREATE TABLE ageing.marks (number int)",
        )?;
        query_rows(redoubt, "CREATE PUBLICATION aged FOR TABLE ageing.marks")?;
        for leaf in &leaf_tables {
            let (name, mut parts) =
                (full_name(leaf), Vec::from_iter(leaf.writable_columns().map(column_definition)));
            let key =
                Vec::from_iter(leaf.writable_columns().filter(|it| it.is_primary).map(|it| it.name.as_str()));
            if key.is_empty() {
                query_rows(redoubt, &format!("ALTER TABLE {name} REPLICA IDENTITY FULL"))?;
            } else {
                parts.push(format!("PRIMARY KEY ({})", key.join(", ")));
            }
            query_rows(redoubt, &format!("ALTER PUBLICATION aged ADD TABLE ONLY {name}"))?;
            let (schema, parts) = (&leaf.schema, parts.join(", "));
            query_rows(
                &mut client,
                &format!("CREATE SCHEMA IF NOT EXISTS {schema}; CREATE TABLE {name} ({parts})"),
            )?;
        }
        // Within one cluster, CREATE SUBSCRIPTION would wait for itself if it created the slot.
        query_rows(redoubt, "SELECT pg_create_logical_replication_slot('aged', 'pgoutput')")?;
        let source = format!("host=127.0.0.1 port={port} user=postgres dbname=postgres");
        query_rows(
            &mut client,
            &format!(
                "CREATE SUBSCRIPTION aged CONNECTION '{source}' PUBLICATION aged WITH (create_slot = false)"
            ),
        )?;
        let mut subscriber = Subscriber { table: table.into(), leaf_tables, client };
        subscriber.wait_for("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")?;
        Ok(subscriber)
    }

    /// Repeats on the subscriber's table the column additions and drops that the publisher has just made, so that the
    /// subscriber's table also has a history of schema changes.
    pub(super) fn mirror_column_changes(&mut self, both: &mut SessionPair) -> Result<(), String> {
        let lacks =
            |table: &Table, column: &Column| table.writable_columns().all(|other| other.name != column.name);
        let mut changes = String::new();
        for before in &mut self.leaf_tables {
            let (now, table) = (Table::read(&mut both.postgres, &before.name)?, full_name(before));
            for column in before.writable_columns().filter(|column| lacks(&now, column)) {
                changes += &format!("ALTER TABLE {table} DROP {}; ", column.name);
            }
            for column in now.writable_columns().filter(|column| lacks(before, column)) {
                let (name, definition) = (&column.name, column_definition(column));
                let query = format!("SELECT quote_nullable((SELECT {name} FROM ONLY {table} LIMIT 1))");
                let value = query_rows(&mut both.redoubt, &query)?.concat();
                changes += &match value.len() {
                    ..MAX_COLUMN_DEFAULT_BYTES => {
                        format!("ALTER TABLE {table} ADD {definition} DEFAULT {value}; ")
                    }
                    _ => {
                        format!("ALTER TABLE {table} ADD {definition}; UPDATE {table} SET {name} = {value}; ")
                    }
                };
                changes += &format!("CREATE INDEX ON {table} USING hash ({name}); ");
            }
            *before = now;
        }
        if !changes.is_empty() {
            self.wait_for_catch_up(&mut both.redoubt)?;
            query_rows(&mut self.client, &changes)?;
        }
        Ok(())
    }

    /// Ends the subscription, and fails unless the subscriber's copy has the same rows as the publisher. Returns the
    /// number of tables compared.
    pub(super) fn finish_and_compare(mut self, ours: &mut RawClient) -> Result<usize, String> {
        self.wait_for_catch_up(ours)?;
        query_rows(&mut self.client, "DROP SUBSCRIPTION aged")?;
        for leaf in &self.leaf_tables {
            let query = format!("SELECT ROW({}) FROM ONLY {}", leaf.column_list(), full_name(leaf));
            let answers = compare_responses(&ours.query(&query), &self.client.query(&query), sorted_rows);
            if answers != Comparison::Same {
                return Err(format!(
                    "the publisher, in PostgreSQL's place, and its subscriber: {query}: {answers:?}"
                ));
            }
            query_rows(&mut self.client, &format!("DROP TABLE {}", full_name(leaf)))?;
        }
        query_rows(&mut self.client, "DROP TABLE ageing.marks")?;
        query_rows(ours, "DROP PUBLICATION aged")?;
        Ok(self.leaf_tables.len())
    }

    fn wait_for_catch_up(&mut self, ours: &mut RawClient) -> Result<(), String> {
        let mark = "SET LOCAL synchronous_commit = on; INSERT INTO ageing.marks SELECT count(*) FROM ageing.marks RETURNING *";
        let number = query_rows(ours, mark)?.concat();
        self.wait_for(&format!("SELECT max(number) = {number} FROM ageing.marks"))
    }

    fn wait_for(&mut self, condition: &str) -> Result<(), String> {
        let started = Instant::now();
        while query_rows(&mut self.client, condition)? != ["t"] {
            let errors = query_rows(&mut self.client, "SELECT * FROM redoubt_subscription_errors()")?;
            if !errors.is_empty() || started.elapsed() > CATCH_UP_TIMEOUT {
                return Err(format!("the subscriber of {} does not catch up: {errors:?}", self.table));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }
}

fn read_leaf_tables(theirs: &mut RawClient, table: &str) -> Result<Vec<Table>, String> {
    let query = format!(
        "SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND relpersistence = 'p' \
         AND (oid = '{table}'::regclass OR oid IN (SELECT relid FROM pg_partition_tree('{table}')))"
    );
    let mut leaves = query_rows(theirs, &query)?
        .iter()
        .map(|name| Table::read(theirs, name))
        .collect::<Result<Vec<_>, _>>()?;
    // Version 18 refuses to update a table whose replica identity has a column that is not published.
    leaves
        .retain(|leaf| leaf.primary_key.is_some() || leaf.columns.iter().all(|column| !column.is_generated));
    Ok(leaves)
}

fn full_name(table: &Table) -> String {
    format!("{}.{}", table.schema, table.bare_name)
}

fn column_definition(column: &Column) -> String {
    format!("{} {}", column.name, if is_integer(&column.base) { "bigint" } else { "text" })
}
