-- pgbench: --protocol=simple
\set i random(1, 19000)
select ticket.id, ticket.tenant, ticket.code, ticket.title, ticket.body, ticket.state, ticket.priority, ticket.price, ticket.weight, ticket.is_public, ticket.due, ticket.created, ticket.updated, ticket.token, ticket.tags, ticket.extra from ticket where ticket.id = :i limit 21;
