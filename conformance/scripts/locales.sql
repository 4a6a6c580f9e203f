-- Letters beyond ASCII: C.UTF-8, the default, knows them; C does not.
show lc_ctype;
create table people (n text);
insert into people values ('Élodie'), ('élodie'), ('ÉLODIE'), ('Zoe');
create index on people (lower(n));
select n, lower(n), n ilike 'él_d%' as ilike, n ~* '^[à-ï]lodie$' as range, lower(n collate "C") as c, lower(n::name) as name from people order by n;
select upper('straße ǆ ᾳ ı'), lower('ΟΔΟΣ İ'), initcap('taquería ñandú'), 'é' ~ '^\w$', 'É' ~* '***=é';
select regexp_replace('été, thé et café', '\m(\w)', '<\1>', 'g'), 'café' ~ 'caf\y', regexp_split_to_array('un—été', '\W');
select '"É"'::jsonb @? '$ ? (@ like_regex "é" flag "i")', to_tsvector('simple', '«ÉTÉ»');
create table signs as select string_agg(chr(g), '') as s from generate_series(1, 12300) g;
select md5(upper(s)), md5(lower(s)) from signs;
select class, regexp_count(s, '[[:' || class || ':]]') from signs,
  unnest('{alnum,alpha,blank,cntrl,digit,graph,lower,print,punct,space,upper,word}'::text[]) class;
create database plain template template0 locale 'C';
create database mixed template template0 lc_collate 'C' lc_ctype 'C.utf8';
\c plain
select lower('É'), 'É' ilike 'é', 'é' ~ '\w', current_setting('lc_ctype');
create table t (a text primary key);
\c mixed
select lower('É');
create database other template plain lc_ctype 'C.UTF-8';
create database copied template plain;
select datname, datcollate, datctype from pg_database order by 1;
