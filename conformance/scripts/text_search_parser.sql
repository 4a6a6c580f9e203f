-- The default parser: every kind of token, and where one kind gives way to another.
\pset format unaligned
\pset tuples_only on
select * from ts_token_type('default');
create function tokens(text) returns text language sql as $$
  select string_agg(format('%s[%s]', (select alias from ts_token_type(3722) k where k.tokid = p.tokid), token), ' ')
  from ts_parse('pg_catalog.default', $1) p where token <> ' ' $$;
select tokens('Main_Page loop.test Sub 0-0 don''t café b2b 3d 42');
select tokens('well-known über-maß x86-64 utf-8-safe top-10s one-two-3 a--b trailing-');
select tokens('12.50 -3 +4.5 1e9 -2.5E-3 1e 1.2.3 -1.2.3 v1.2 5. .5 10.0.0.1 1,000 3/4');
select tokens('https://shop.example:8443/a?b=c#d example.org/ a_b-c.example.x1 a.b 1.example é.example');
select tokens('me@example.com first.last+tag@example.com é1@example.com a@b a@b.cc@d.ee a@example.com/x');
select tokens('/usr/local/lib.so.1 and/or ~/notes ../up /.hidden /a/../b /a/..b /./ c:\dir');
select tokens('../up'), tokens('~home'), tokens('..'), tokens('.x'), tokens('');
select tokens('<p class="a>b">x</p><br/> <!-- c --> <!DOCTYPE html> <?xml v=''1''?> a<b <a,b> <!-- open');
select tokens('<script>var hidden = 1;</script> shown <STYLE a=b>p {}</style> &amp; &#38; &#x26; &amp &;');
select tokens(U&'cafe\0301 \0301a one\2014two \65E5\672C\8A9E \20AC5');
select * from ts_parse('other', 'x');
select * from ts_debug('english', 'The well-made 2nd');
select to_tsvector('well-known price 12.50 http://example.com/a?b=c <b>me@example.com</b> /usr/bin');
select to_tsquery('well-known:A & Main_Page'), websearch_to_tsquery('e-mail -1.5 "state-of-the-art" --x');
select 'a<->b<2>c'::tsquery, websearch_to_tsquery('x<y (or z)');
select to_tsvector('short ' || repeat('x', 2047) || ' end');
select cardinality(positions) from unnest(to_tsvector(repeat('again2 ', 300)));
select length(q::text), 'x' @@ q, numnode(ts_rewrite(q, 'y', 'z')), length(querytree(q))
  from phraseto_tsquery(repeat('x ', 10000)) q;
