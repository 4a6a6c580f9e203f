DO $$ BEGIN
    IF EXISTS (SELECT FROM hint_plan.hints) THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'hint_plan.hints must be empty for this update',
            DETAIL = 'Version 1.8 finds hints by query identifier, and no longer by text.',
            HINT = 'Save and delete the rows. After the update, insert them with the identifiers that EXPLAIN VERBOSE shows.';
    END IF;
END $$;

ALTER TABLE hint_plan.hints RENAME norm_query_string TO query_id;
ALTER TABLE hint_plan.hints ALTER query_id TYPE bigint USING 0;
ALTER INDEX hint_plan.hints_norm_and_app RENAME TO hints_id_and_app;
