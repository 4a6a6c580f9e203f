CREATE TABLE customers (id int);
CREATE TABLE orders (customer int, region int);
CREATE TABLE regions (id int);
INSERT INTO customers VALUES (1), (2), (3), (4), (5);
INSERT INTO orders VALUES (2, NULL), (4, NULL), (5, 1);
INSERT INTO regions VALUES (0), (1);

-- What is equal below an outer join need not be equal in the rows that it fills with NULLs.
CREATE VIEW placed AS
  SELECT c.id AS customer, r.id AS region
  FROM customers c LEFT JOIN (orders o JOIN regions r ON coalesce(o.region, 0) = r.id) ON o.customer = c.id;
SELECT * FROM placed ORDER BY region, customer;
SELECT DISTINCT ON (region) * FROM placed ORDER BY region, customer;
SELECT region, count(DISTINCT customer) FROM placed GROUP BY region ORDER BY region;
SELECT *, row_number() OVER (PARTITION BY region ORDER BY customer) FROM placed ORDER BY customer;
SELECT c.id, r.id
FROM orders o JOIN regions r ON CASE WHEN o.region > 0 THEN 1 ELSE 0 END = r.id FULL JOIN customers c ON o.customer = c.id
ORDER BY r.id, c.id;

-- Nor does a column still equal the constant that the join compares it with.
INSERT INTO orders VALUES (2, 1);
PREPARE report(int) AS
  SELECT $1 AS asked, o.region, count(DISTINCT c.id)
  FROM customers c LEFT JOIN orders o ON o.customer = c.id AND o.region = $1 GROUP BY 1, 2 ORDER BY 2;
EXECUTE report(1);
SET app.region = 1;
SELECT c.id, o.region, current_setting('app.region')::int
FROM customers c LEFT JOIN orders o ON o.customer = c.id AND o.region = current_setting('app.region')::int
ORDER BY o.region, c.id;
SELECT c.id, o.region, count(*) OVER (PARTITION BY 1)
FROM customers c LEFT JOIN orders o ON o.customer = c.id AND o.region = 1 ORDER BY o.region, c.id;

-- A sort relies on an equality of a join that is not in the plan.
SELECT o.customer, c.id, count(DISTINCT region) FROM orders o JOIN customers c ON o.customer = c.id WHERE false GROUP BY 1, 2;
