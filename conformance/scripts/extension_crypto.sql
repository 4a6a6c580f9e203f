-- uuid-ossp and pgcrypto.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension "uuid-ossp";
create extension pgcrypto;
select uuid_nil(), uuid_ns_dns(), uuid_ns_url(), uuid_ns_oid(), uuid_ns_x500();
select uuid_generate_v3(uuid_ns_url(), 'käse'), uuid_generate_v5(name => '', namespace => uuid_ns_dns());
select substr(u::text, 15, 1), count(distinct u), bool_and(substr(u::text, 20, 1) ~ '[89ab]')
from (select unnest(array[uuid_generate_v1(), uuid_generate_v1mc(), uuid_generate_v4(), public.gen_random_uuid()]) u from generate_series(1, 200)) s group by 1 order by 1;
select abs(('x' || substr(u, 16, 3) || substr(u, 10, 4) || substr(u, 1, 8))::bit(60)::int8 / 1e7 - 12219292800 - extract(epoch from now())) < 3600 from (select uuid_generate_v1()::text u) s;
select a, digest('grün', a), hmac('\x00ff'::bytea, repeat('k', 200)::bytea, a) from unnest('{md5,SHA1,sha224,sha256,sha384,sha512}'::text[]) a;
select digest('a', 'nothing');
select length(gen_random_bytes(1024)), gen_random_bytes(16) = gen_random_bytes(16);
select gen_random_bytes(1025);
select crypt(p, '$2a$04$abcdefghijklmnopqrstuv'), crypt(p, '$1$pepperoni$x'), crypt(p, '$1$') from unnest(array['', 'geheim ü', repeat('long', 20)]) p;
select length(h), crypt('right', h) = h, crypt('wrong', h) = h from unnest(array[crypt('right', gen_salt('bf')), crypt('right', gen_salt('md5'))]) h;
select left(gen_salt('bf', 12), 7);
select gen_salt('bf', 3);
select gen_salt('none');
select crypt('a', '$2a$04$short');
set statement_timeout = 100;
select crypt('a', gen_salt('bf', 31));
reset statement_timeout;
select c, decrypt_iv(c, k, 'iv', m) from unnest('{aes,aes-ecb,aes-cbc/pad:none}'::text[]) m, unnest(array['k', repeat('k', 20), repeat('k', 40)]::bytea[]) k,
  encrypt_iv('thirty-two bytes of secret words', k, 'iv', m) c order by m, k;
select encrypt('', 'k', 'aes'), decrypt(encrypt('abc', 'k', 'aes'), 'k', 'aes');
select decrypt(encrypt('abc', 'k', 'aes'), 'other', 'aes');
select decrypt('abc', 'k', 'aes');
select encrypt('abc', 'k', 'aes/pad:none');
select encrypt('abc', 'k', 'rot13');
select o, bool_and(pgp_sym_decrypt(pgp_sym_encrypt(repeat(e'ä\n', n), 'pw', o), 'pw', o) = repeat(e'ä\n', n))
from unnest(array['', 'cipher-algo=aes256, compress-algo=1', 'sess-key=1, s2k-mode=1, compress-algo=2', 'convert-crlf=1, s2k-mode=0']) o, unnest('{0,100,9000}'::int[]) n group by 1 order by 1;
select pgp_sym_decrypt(pgp_sym_encrypt_bytea('a', 'pw'), 'pw');
select pgp_sym_encrypt('a', 'pw', 'colour=red');
-- Messages that PostgreSQL has written.
create table messages (id serial, m bytea);
insert into messages (m) values (decode('ww0EBwMCiUl/4T6bdxFt0joBEuT8QFPBx/EuLPG6WFTrKjBDVoinWVuO06zL0KvE1DK7VAU/QHG8
vpJTwqfOhk7lDrVbx6oxvQDC', 'base64'));
insert into messages (m) values (decode('ww0ECQMB4sYDxs2b8Mdx0j8BwLY3sxH4e7KOXcUgvJhhKt4q4oHojaDP5mvsHdV4vVQQxbWsg2SV
/i/G9O7oa4eX5BHqteeP02e29+x2Qd8=', 'base64'));
insert into messages (m) values (decode('wx0ECAECTzWNs2U/fl0BUqOFNsKvHXSW8ObvZHtLYtJFAY6GPpzWnmKSjGXj82bMUew+uUum96VF
/zFFBwMfkL5Szd4IDygAr234nVBsOpxQJnQtHg+Wix1AMAGwQfIsCQqddedO', 'base64'));
select pgp_sym_decrypt(m, 'pw'), pgp_sym_decrypt_bytea(dearmor(armor(m)), 'pw'), pgp_key_id(m) from messages;
select pgp_sym_decrypt(m, 'other') from messages where id = 1;
select pgp_sym_decrypt(set_byte(m, length(m) - 1, get_byte(m, length(m) - 1) # 1), 'pw') from messages where id = 1;
select pgp_sym_decrypt(substr(m, 1, 30), 'pw') from messages where id = 1;
select armor(m, '{Comment}', '{hello}'), armor('') from messages where id = 1;
select * from pgp_armor_headers(armor('a', '{A,B}', '{1,"2: 3"}'));
select dearmor(replace(armor('abc'), 'YWJj', 'YWJk'));
