"""Tells Django's tests what is not built."""
from django.contrib.gis.db.backends.postgis.features import DatabaseFeatures
from django.test.runner import DiscoverRunner as Runner

DatabaseFeatures.supports_raster = False
