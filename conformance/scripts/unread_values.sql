-- Long values that a statement leaves unread, in tables that have been changed since.
\pset format unaligned
\pset tuples_only
-- A row with a long value can be updated after a column was added to its table and indexed.
create table article (id int primary key, body text, views int default 0);
insert into article select 1, string_agg(md5(i::text), '') from generate_series(1, 200) i;
insert into article values (2, 'short');
alter table article add column slug text;
create index on article (slug);
update article set views = views + 1;
update article set slug = 'article-' || id;
select id, length(body), views, slug from article order by id;
-- The same with a default, a widened key, a dropped long column, and the other ways to update.
create function long(seed int) returns text language sql immutable as $$ select string_agg(md5(seed || '.' || i), '') from generate_series(1, 200) i $$;
create table aged (gone text, body varchar(9000), id int primary key, n int default 0 check (n < 10));
insert into aged select long(-i), long(i), i from generate_series(1, 4) i;
alter table aged drop gone, add kind int default 7, alter body type text;
alter table aged alter id type bigint;
create unique index on aged (kind, id);
update aged set n = 1 where id = 1;
insert into aged (id) values (2) on conflict (id) do update set n = 2;
merge into aged using (values (3)) s(id) on s.id = aged.id when matched then update set n = 3;
update aged set kind = 8 where id = 4 returning (select md5(body));
select id, n, kind, body = long(id::int) from aged order by id;
-- Messages, check options and foreign keys read what they need.
update aged set n = 10 where id = 1;
create view small as select * from aged where n < 5 with check option;
update small set n = 6 where id = 1;
create view filled as select * from aged where length(body) = 6400 with check option;
update filled set n = 4 where id in (select 1);
create table phrase (words text primary key);
create table usage (words text references phrase, n int, other text);
alter table usage alter other set storage plain;
insert into phrase values (left(long(1), 2000));
begin;
insert into usage values (left(long(1), 2000), 0, left(long(2), 3000));
update usage set n = 1;
commit;
update usage set n = 2 returning n;
-- A partition has its columns in another order.
create table parted (id int, body text, n int) partition by list (id);
create table part (n int, body text, id int);
alter table parted attach partition part default;
insert into parted values (1, long(1), 0);
update parted set n = 1 where id in (select 1) returning md5(body);
update parted p set n = 2 returning md5(p::text);
create view parted_small as select * from parted where n < 5 with check option;
update parted_small set n = 6;
-- WITH CHECK of a policy reads a long value that the UPDATE does not name, also if the statement has a subquery.
create table ticket (id int primary key, details jsonb, seen int default 0);
create table inbox (ticket int);
insert into ticket select 1, jsonb_build_object('state', 'open', 'log', jsonb_agg(md5(i::text))) from generate_series(1, 200) i;
insert into inbox values (1);
alter table ticket enable row level security;
create policy open_only on ticket using (true) with check (details ->> 'state' = 'open');
grant select, update on ticket, inbox to pg_monitor;
set role pg_monitor;
update ticket set seen = seen + 1 where id = 1;
update ticket set seen = seen + 1 where id in (select ticket from inbox);
select id, seen from ticket;
reset role;
-- An UPDATE through a view passes a policy that compares a long value of the row.
create table note (id int primary key, body text, pinned boolean default false);
insert into note select 1, string_agg(md5(i::text), '') from generate_series(1, 200) i;
alter table note enable row level security;
create policy not_blank on note using (true) with check (body is distinct from '');
create view wanted as select 1 as id;
grant select, update on note, wanted to pg_monitor;
set role pg_monitor;
update note set pinned = true from wanted where wanted.id = note.id;
select id, length(body), pinned from note;
reset role;
-- A policy also refuses by such a value, and reads it in a subquery or as a part of the whole row.
alter table parted enable row level security;
grant all on parted to pg_monitor;
create policy by_body on parted using (true) with check (n = 3 and (select length(body)) = 6400);
set role pg_monitor;
update parted set n = 3 from wanted where wanted.id = parted.id;
reset role;
alter policy by_body on parted with check (length(parted::text) < 100);
set role pg_monitor;
update parted set n = 4 from wanted where wanted.id = parted.id;
reset role;
select n, body = long(1) from parted;
-- A loop keeps each row's own long value if its body asks for a rewrite of the table, whether or not that is refused.
create table page (id int primary key, rank int, body text);
insert into page select i, 10 - i, repeat(md5(i::text), 300) from generate_series(1, 5) i;
create index page_rank on page (rank);
create function read_pages() returns table (id int, has_own_body boolean) language plpgsql as $$
declare
  found_page record;
begin
  for found_page in select p.id, p.body from page p order by p.id + 0 limit 5 loop
    if found_page.id = 1 then
      begin
        cluster page using page_rank;
      exception when object_in_use then null;
      end;
    end if;
    id := found_page.id;
    has_own_body := found_page.body = repeat(md5(found_page.id::text), 300);
    return next;
  end loop;
end $$;
select * from read_pages();
-- The same in a partition that is chosen at run time. The loop may empty another one.
create table book (like page) partition by list (rank);
create table book_1 partition of book for values in (1);
create table book_2 partition of book for values in (2);
insert into book select 6 - id, 1, long(6 - id) from page;
create index book_order on book_1 (id);
set own.rank = 1;
do $$ declare r record; begin
  for r in select id, body from book where rank = current_setting('own.rank')::int order by id + 0 limit 3 loop
    truncate book_2;
    begin cluster book_1 using book_order; exception when object_in_use then null; end;
    raise notice '%', r.body = long(r.id);
  end loop;
end $$;
