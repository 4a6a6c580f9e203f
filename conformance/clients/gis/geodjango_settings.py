"""Settings for Django's GIS tests."""
import os

SECRET_KEY = "tests"
USE_TZ = False
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
GDAL_LIBRARY_PATH = "libgdal.so.32"
GEOS_LIBRARY_PATH = "libgeos_c.so.1"
DATABASES = {
    alias: {"ENGINE": "django.contrib.gis.db.backends.postgis", "NAME": f"{os.environ['PGDATABASE']}_{alias}"}
    for alias in ("default", "other")
}
TEST_RUNNER = "geodjango_runner.Runner"
