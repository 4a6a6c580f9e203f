apiVersion: v2
name: redoubt-operator
description: Runs clusters of Redoubt, a PostgreSQL-compatible database whose log is the database.
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.31.0-0"
