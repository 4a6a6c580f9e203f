-- A key that is stored under its earlier type, or not at all, does not count as changed.
set timezone = 'UTC';
create table member (id int primary key, joined timestamp unique, posts int);
create table post (member int references member);
insert into member values (1, '2020-01-01', 0);
alter table member alter joined type timestamptz, add token int default 5 unique;
begin;
insert into post values (1);
\! psql -Xq -c "set lock_timeout = 2000" -c "update member set posts = posts + 1"
commit;
select posts from member;
