# Those of Django's own GIS tests that use a database.
set -euo pipefail
bin/python django/tests/runtests.py --settings geodjango_settings --noinput --parallel 1 \
    gis_tests.{distapp,geo3d,geoadmin,geoapp,geogapp,gis_migrations,inspectapp,layermap,relatedapp,test_spatialrefsys,tests}
