-- transactions: 100
\set t random(1, 400)
select ticket.id, ticket.tenant, ticket.code, ticket.title, ticket.body, ticket.state, ticket.priority, ticket.price, ticket.weight, ticket.is_public, ticket.due, ticket.created, ticket.updated, ticket.token, ticket.tags, ticket.extra from ticket where ticket.tenant = :t and ticket.state <> 'closed' order by ticket.created desc limit 20;
