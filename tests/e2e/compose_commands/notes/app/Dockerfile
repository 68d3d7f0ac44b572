FROM berth-shop:1
COPY notes.py .
CMD ["python3", "notes.py", "serve"]
