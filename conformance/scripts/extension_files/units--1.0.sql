CREATE DOMAIN grams AS int CHECK (VALUE > 0);
CREATE TYPE size AS ENUM ('small', 'large');
CREATE TYPE parcel AS (size size, weight grams);
CREATE TABLE scales (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, note text);
CREATE FUNCTION heavier(parcel, parcel) RETURNS bool RETURN ($1).weight > ($2).weight;
CREATE OPERATOR >>> (FUNCTION = heavier, LEFTARG = parcel, RIGHTARG = parcel);
CREATE CAST (size AS int) WITH INOUT;
