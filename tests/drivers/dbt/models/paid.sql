{{ config(materialized='view') }}
select id, amount from {{ source('landing', 'orders') }} where amount > 0
