SELECT 'the total is not the sum of the entries' FROM hot_row WHERE total <> (SELECT coalesce(sum(amount), 0) FROM hot_entries);
