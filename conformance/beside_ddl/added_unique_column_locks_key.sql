-- An UPDATE that changes no key does not wait for a transaction that has added a referencing row.
create table member (id int primary key, name text unique, posts int);
create table post (member int references member);
insert into member values (1, 'a', 0);
alter table member add token text unique;
begin;
insert into post values (1);
\! psql -Xq -c "set lock_timeout = 2000" -c "update member set posts = posts + 1"
commit;
select posts from member;
