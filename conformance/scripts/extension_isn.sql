-- isn.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension isn;
select '9780306406157'::isbn13, '0378-5955'::issn;
create function try(expression text) returns text language plpgsql as $$ declare result text; begin
  execute format('select (%s)::text', expression) into result; return result;
  exception when others then return sqlstate || ' ' || sqlerrm; end $$;
select t, k, try(format('%L::%s', t, k)) from unnest('{ean13,isbn,ismn,issn13,upc}'::text[]) k,
  unnest(array['', 'é', '080442957x', '0804429571', '0804429571!', '080442957?!', 'm-2306-7118-7', '1144-875X', '03600029145?',
    '979109063607?', '97803064061570', '+36000291452']) t order by 1, 2;
select try('''4006381333931''::ean13::upc'), try('''9780306406157''::ean13::issn'), try('''0378-5955''::issn::ean13');
-- Hyphens, over all prefixes and many ranges of publishers.
create table code as select (left(p || lpad(abs(hashint4(i) % 1000000000)::text, 9, '0') || '000', 12) || '?')::ean13 e
  from generate_series(1, 1500) i, unnest('{"",977,978,9789,97899,978999,979}'::text[]) p;
create table book as select e::isbn b from code where e between '978000000000?' and '978999999999?';
select md5(string_agg(e::text, ' ' order by e)), sum(hashean13(e)) from code;
select md5(string_agg(b::text, ' ' order by b)), bool_and(b::text::isbn13 = b) from book;
create index on code (e);
create index on book using hash (b);
create table article as select e::upc u from code where e < '100000000000?';
analyze code, book, article;
create view joined as select (select count(*) from code join book on e = b) books,
  (select count(*) from book, code, article where b = e and e = u) neither,
  (select count(*) from book, code where b = e and e = '03600029145?'::upc) fixed;
table joined;
set enable_hashjoin = off;
table joined;
set enable_mergejoin = off;
table joined;
explain (costs off) select from book where b = '9780306406157'::ean13;
select isn_weak(true);
select '0804429571'::isbn;
select '0804429571'::isbn;
select '0804429571'::isbn;
select b, is_valid(b), make_valid(b), b > make_valid(b), isn_weak() from cast('0804429571' as isbn) b;
select isn_weak(false);
select '0804429571'::isbn;
