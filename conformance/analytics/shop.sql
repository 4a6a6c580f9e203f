-- Tables as applications make them: with enums, domains, policies and a language's collation.
CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en';
\connect shop
CREATE TYPE status AS ENUM ('new', 'sent', 'done');
ALTER TYPE status ADD VALUE 'paid' BEFORE 'sent';
ALTER TYPE status ADD VALUE 'quoted' BEFORE 'new';
ALTER TYPE status ADD VALUE 'asked' BEFORE 'quoted';
ALTER TYPE status ADD VALUE 'draft' BEFORE 'asked';
CREATE DOMAIN amount AS numeric(10,2) CHECK (VALUE >= 0);
CREATE DOMAIN quantity AS int;
CREATE DOMAIN few AS quantity CHECK (VALUE < 10);
CREATE DOMAIN word AS text;
CREATE DOMAIN country AS char(3);
CREATE TABLE orders (id int, tenant int, clerk name, state status, earlier status, total amount, items few, city word,
    land country, note text, day date, at timestamptz, weight float8);
INSERT INTO orders
SELECT i, i % 3, (ARRAY['ann', 'bob'])[i % 2 + 1], states[i % 8], states[i % 5], nullif(i * 37 % 1000, 0) / 4.0, nullif(i % 10, 4),
    (ARRAY['Århus', 'aalen', 'Zug', 'zell', 'Évry', 'Essen'])[i % 7], (ARRAY['de', 'DK', 'fra'])[i % 4],
    CASE i % 3 WHEN 1 THEN (i % 20)::text ELSE 'secret' END, date '2020-01-01' + i * i % 400,
    timestamptz '2020-03-20 00:00+00' + i % 500 * interval '1 hour', nullif(i % 101, 7) / 10.0
FROM generate_series(1, 20000) i, enum_range(NULL::status) states;
ALTER TABLE orders ADD later status DEFAULT 'paid';
CREATE TABLE steps (state status PRIMARY KEY, days quantity);
INSERT INTO steps VALUES ('draft', 9), ('paid', 3), ('done', 0);
CREATE TABLE members AS SELECT * FROM (VALUES ('bob'::name, 0), ('bob', 1), ('ann', 2)) v (login, tenant);
CREATE ROLE ann;
CREATE ROLE bob;
GRANT SELECT ON orders, steps, members TO PUBLIC;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY by_setting ON orders TO ann USING (tenant = current_setting('shop.tenant')::int);
CREATE POLICY by_member ON orders TO bob USING (tenant IN (SELECT tenant FROM members WHERE login = current_user));
CREATE POLICY own ON orders AS RESTRICTIVE TO bob USING (clerk = (SELECT current_user));
ANALYZE;
