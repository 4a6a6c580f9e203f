\set amount random(1, 100)
BEGIN;
UPDATE hot_row SET total = total + :amount WHERE id = 1;
INSERT INTO hot_entries VALUES (:amount);
COMMIT;
