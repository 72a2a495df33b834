sources:
  - name: landing
    tables:
      - name: orders
