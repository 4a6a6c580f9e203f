-- Tables for USING and NATURAL. Their columns have the same names and unequal types.
CREATE DOMAIN small_number AS int CHECK (VALUE < 100);
CREATE DOMAIN short_word AS varchar(4);
CREATE TABLE m1 (n int PRIMARY KEY, s varchar(5), d date, own1 int);
CREATE TABLE m2 (n bigint, s varchar(10), d timestamp, own2 int);
CREATE TABLE m3 (n numeric(5, 2), s citext, d date, own3 int);
CREATE TABLE m4 (n numeric, s text, d timestamp(0), own4 int);
CREATE TABLE m5 (n small_number, s short_word, d timestamp(3), own5 int);
CREATE TABLE m6 (n numeric(4, 1), s varchar, d date, own6 int);
INSERT INTO m1 VALUES (1, 'a', '2024-01-01', 1), (2, 'B', '2024-01-02', 2), (3, NULL, '2024-01-02', 3), (5, 'A', NULL, 4);
INSERT INTO m2 VALUES (1, 'a', '2024-01-01', 1), (1, 'b', '2024-01-02 12:00', 2), (NULL, 'B', '2024-01-02', 3), (4, 'c', NULL, 4);
INSERT INTO m3 VALUES (1, 'a', '2024-01-01', 1), (2, 'A', '2024-01-03', 2), (2.5, 'B', '2024-01-02', 3), (2, 'b', NULL, 4), (NULL, NULL, '2024-01-01', 5);
INSERT INTO m4 VALUES (1.000, 'a', '2024-01-01', 1), (2.000, 'B', '2024-01-02', 2), (4.000, 'b', '2024-01-03', 3), (NULL, 'C', NULL, 4);
INSERT INTO m5 VALUES (1, 'a', '2024-01-01', 1), (2, 'A', '2024-01-02', 2), (3, NULL, '2024-01-02 12:00', 3), (NULL, 'B', NULL, 4);
INSERT INTO m6 VALUES (1, 'a', '2024-01-01', 1), (2.5, 'B', '2024-01-02', 2), (3, 'c', NULL, 3), (3, NULL, '2024-01-03', 4);
ANALYZE m1, m2, m3, m4, m5, m6;
