-- Views over columns that USING merges from unequal types. Release 0.5.0 printed definitions for them that could not be restored.
CREATE TABLE product (sku varchar(10));
CREATE TABLE sale (sku varchar(20));
CREATE TABLE a (id int);
CREATE TABLE b (id int);
CREATE TABLE c (id bigint);
INSERT INTO product VALUES ('abc');
INSERT INTO a VALUES (1), (2);
INSERT INTO b VALUES (1);
CREATE VIEW cast_to_length AS SELECT sku::varchar(10), count(*) FROM product LEFT JOIN sale USING (sku) GROUP BY sku;
CREATE VIEW aliased_join AS SELECT j.id FROM (a JOIN (b LEFT JOIN c USING (id)) USING (id)) j;
CREATE VIEW sorted_by_side AS SELECT DISTINCT id FROM a LEFT JOIN c USING (id) ORDER BY a.id DESC;
