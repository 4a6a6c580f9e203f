"""Settings for Django's GIS tests."""
import os

from django.contrib.gis.db.backends.postgis.features import DatabaseFeatures

SECRET_KEY = "tests"
USE_TZ = False
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
GDAL_LIBRARY_PATH = "libgdal.so.32"
GEOS_LIBRARY_PATH = "libgeos_c.so.1"
DATABASES = {
    alias: {"ENGINE": "django.contrib.gis.db.backends.postgis", "NAME": f"{os.environ['PGDATABASE']}_{alias}"}
    for alias in ("default", "other")
}

DatabaseFeatures.supports_raster = False
