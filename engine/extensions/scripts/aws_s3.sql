CREATE SCHEMA aws_s3;

CREATE FUNCTION aws_s3.table_import_from_s3(table_name text, column_list text, options text,
        s3_info aws_commons._s3_uri_1)
    RETURNS text LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:import';
CREATE FUNCTION aws_s3.table_import_from_s3(table_name text, column_list text, options text,
        s3_info aws_commons._s3_uri_1, credentials aws_commons._aws_credentials_1)
    RETURNS text LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:import';
CREATE FUNCTION aws_s3.table_import_from_s3(table_name text, column_list text, options text,
        bucket text, file_path text, region text)
    RETURNS text LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:import';
CREATE FUNCTION aws_s3.table_import_from_s3(table_name text, column_list text, options text,
        bucket text, file_path text, region text, access_key text, secret_key text, session_token text = NULL)
    RETURNS text LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:import';
CREATE FUNCTION aws_s3.query_export_to_s3(query text, s3_info aws_commons._s3_uri_1,
        options text = NULL, kms_key text = NULL, OUT rows_uploaded int8, OUT files_uploaded int8, OUT bytes_uploaded int8)
    RETURNS record LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:export';
CREATE FUNCTION aws_s3.query_export_to_s3(query text, bucket text, file_path text, region text = NULL,
        options text = NULL, kms_key text = NULL, OUT rows_uploaded int8, OUT files_uploaded int8, OUT bytes_uploaded int8)
    RETURNS record LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:export';
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA aws_s3 FROM PUBLIC;

CREATE FUNCTION aws_s3.validator(options text[], catalog oid)
    RETURNS void STRICT LANGUAGE c AS '$libdir/aws_s3', 'aws_s3:validator';
CREATE FOREIGN DATA WRAPPER aws_s3 VALIDATOR aws_s3.validator;
