# GeoAlchemy2's own tests for PostgreSQL.
set -euo pipefail
psql -Xq -v ON_ERROR_STOP=1 -c 'CREATE EXTENSION postgis' -c 'CREATE SCHEMA gis' -c "ALTER DATABASE $PGDATABASE SET search_path = gis, public"
cd geoalchemy2
../bin/python -m pytest -q --tb=short -p geoalchemy_selection --ignore tests/benchmarks --ignore-glob '*raster*' \
    --postgresql_dburl "postgresql+psycopg2://$PGUSER@$PGHOST:$PGPORT/$PGDATABASE"
