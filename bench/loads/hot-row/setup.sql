CREATE TABLE hot_row (id int PRIMARY KEY, total bigint NOT NULL);
CREATE TABLE hot_entries (amount int NOT NULL);
INSERT INTO hot_row VALUES (1, 0);
